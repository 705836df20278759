import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Outbox, type OutboxConnection } from './outbox.ts';

class Member implements OutboxConnection {
  readonly name: string;
  readonly log: string[];
  takes = true;
  kept: Uint8Array | undefined;

  constructor(name: string, log: string[]) {
    this.name = name;
    this.log = log;
  }

  writeNow(bytes: Uint8Array): boolean {
    this.log.push(`${this.name} ${Buffer.from(bytes).toString()}`);
    if (!this.takes) this.kept = bytes;
    return this.takes;
  }

  onTurnEnd(): void {
    this.log.push(`${this.name} ended`);
  }
}

const bytes = (text: string): Uint8Array => Buffer.from(text);
const turn = (): Promise<void> => new Promise(resolve => setImmediate(resolve));

test('the outbox flushes at the end of the event loop turn, in order and batched per connection', async () => {
  const log: string[] = [];
  const outbox = new Outbox();
  const [a, b] = [new Member('a', log), new Member('b', log)];
  outbox.add(a, bytes('1'));
  outbox.add(a, bytes('2'));
  outbox.add(b, bytes('3'));
  outbox.add(a, bytes('4'));
  assert.deepEqual(log, []);
  await turn();
  assert.deepEqual(log, ['a 12', 'b 3', 'a 4', 'a ended', 'b ended', 'a ended']);
});

test('flush writes immediately without ending the turn', async () => {
  const log: string[] = [];
  const outbox = new Outbox();
  const a = new Member('a', log);
  outbox.add(a, bytes('1'));
  outbox.flush();
  outbox.flush();
  assert.deepEqual(log, ['a 1']);
  outbox.add(a, bytes('2'));
  await turn();
  assert.deepEqual(log, ['a 1', 'a 2', 'a ended', 'a ended']);
});

test('the outbox does not reuse a buffer that a connection is still sending', async () => {
  const outbox = new Outbox();
  const slow = new Member('slow', []);
  slow.takes = false;
  outbox.add(slow, bytes('first'));
  outbox.flush();
  outbox.add(slow, bytes('other'));
  outbox.flush();
  assert.equal(Buffer.from(slow.kept!).toString(), 'other');
  const kept = slow.kept!;
  slow.takes = true;
  outbox.add(slow, bytes('third'));
  await turn();
  assert.equal(Buffer.from(kept).toString(), 'other');
});

test('a full outbox is flushed before the end of the turn', () => {
  const log: string[] = [];
  const outbox = new Outbox();
  const a = new Member('a', log);
  const size = 64 * 1024;
  assert.ok(outbox.canQueue(size, false) && !outbox.canQueue(size + 1, false));
  assert.ok(outbox.canQueue(4 * size, true) && !outbox.canQueue(4 * size + 1, true));
  for (let i = 0; i < 9; i++) outbox.add(a, new Uint8Array(size));
  assert.equal(log.length, 1);
  outbox.flush();
  assert.equal(log.length, 2);
});

test('messages queued during a write are also sent', async () => {
  const log: string[] = [];
  const outbox = new Outbox();
  const b = new Member('b', log);
  let answers = 0;
  const a: OutboxConnection = {
    writeNow(text: Uint8Array): boolean {
      if (answers++ < 2) outbox.add(b, bytes(`answer ${answers}`));
      log.push(`a ${Buffer.from(text).toString()}`);
      return true;
    },
    onTurnEnd() {},
  };
  outbox.add(b, bytes('1'));
  outbox.add(a, bytes('2'));
  outbox.add(b, bytes('3'));
  outbox.add(a, bytes('4'));
  for (let turns = 0; turns < 3; turns++) await turn();
  assert.deepEqual(
    log.filter(line => !line.endsWith('ended')),
    ['b 1', 'a 2', 'b 3', 'a 4', 'b answer 1answer 2'],
  );
});

test('a flush during a write does not let later bytes overtake earlier ones', () => {
  const log: string[] = [];
  const outbox = new Outbox();
  const b = new Member('b', log);
  const a: OutboxConnection = {
    writeNow(): boolean {
      outbox.add(b, bytes('2'));
      outbox.flush();
      return true;
    },
    onTurnEnd() {},
  };
  outbox.add(a, bytes('request'));
  outbox.add(b, bytes('1'));
  outbox.flush();
  assert.deepEqual(log, ['b 1', 'b 2']);
});
