/**
 * Large results on simulated runners (design rules, "Large results"). Random reads get batches of chunks amid slow
 * clients, cancellations, disconnects and terminated threads. Each must return its rows exactly once, unless its own
 * thread was terminated, and release its buffers.
 */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { MIB, type ByteWriter } from '../../../src/base/lib/bytes.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import type { EngineOptions } from '../../../src/core/engine/index.ts';
import { UnreadResponse } from '../../../src/core/engine/memory/unread.ts';
import { CHUNK_SIZE } from '../../../src/core/engine/runners/read-messages.ts';
import { ReadRunner } from '../../../src/core/engine/runners/read-runner.ts';
import type { ReadRunners } from '../../../src/core/engine/runners/read-runners.ts';
import { RunnerRead } from '../../../src/core/engine/runners/runner-read.ts';
import { ScheduledRead } from '../../../src/core/engine/runners/scheduled-read.ts';
import { requests } from '../../support/client/connection.ts';
import { EngineWorld, type EngineClient } from '../../support/engine/engine-world.ts';
import { seeds } from '../../support/seeds.ts';

const STALLED = 1_000_000;
/** Returns the rows 1 to `?1`, with 4 kB each. Row `?2` has 700 kB. */
const LIST = `WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < ?1)
  SELECT n, printf('%.*c', iif(n = ?2, 700000, 4000), char(65 + n % 26)) FROM s`;

async function start(t: TestContext, options: Partial<EngineOptions> = {}) {
  const world = await EngineWorld.withRunners(options);
  t.after(() => world.close());
  const pass = (ms: number): void => {
    for (let passed = 0; passed < ms; passed++) {
      world.turn();
      world.clock.pass(1);
    }
  };
  const send = (rows: number, largeRow = 0): EngineClient => {
    const client = world.connect('x');
    client.query(LIST, rows, largeRow);
    return client;
  };
  const expectRows = (client: EngineClient, count: number, largeRow = 0): void => {
    for (let ms = 0; client.answers.length === 0 && ms < 5000; ms++) pass(1);
    const answer = client.take();
    assert.ok(answer.kind === 'rows', answer.kind === 'failure' ? answer.message : answer.kind);
    assert.equal(answer.rows.length, count);
    for (const [index, [n, text]] of answer.rows.entries()) {
      assert.equal(Number(n), index + 1);
      const expected = String.fromCharCode(65 + ((index + 1) % 26)).repeat(index + 1 === largeRow ? 700_000 : 4000);
      assert.ok(text === expected, `the text of row ${index + 1}`);
    }
  };
  const { batchBuffers } = world.engine.readRunners as ReadRunners;
  return { world, pass, send, expectRows, batchBuffers };
}

test('a fast client gets a result of 8 MB with few requests to the runner', async t => {
  const { send, expectRows, batchBuffers } = await start(t);
  const run = t.mock.method(ReadRunner.prototype, 'run');
  expectRows(send(2000), 2000);
  assert.ok(run.mock.callCount() <= 20, `${run.mock.callCount()} requests`);
  assert.equal(batchBuffers.inUse, 0);
});

test('the chunks of a batch are sent in one turn of the event loop', async t => {
  const { world, send, expectRows } = await start(t);
  const fill = t.mock.method(RunnerRead.prototype, 'fill');
  const client = send(2000);
  const chunksPerTurn: number[] = [];
  for (let ms = 0; client.answers.length === 0 && ms < 5000; ms++) {
    fill.mock.resetCalls();
    if (!world.clock.turn()) world.clock.pass(1);
    chunksPerTurn.push(fill.mock.callCount());
  }
  expectRows(client, 2000);
  assert.equal(Math.max(...chunksPerTurn), 8);
});

test('the runner gets its next request before a batch is sent', async t => {
  const { send, expectRows, batchBuffers } = await start(t);
  const { fill } = RunnerRead.prototype;
  const buffersInUse = new Set<number>();
  t.mock.method(RunnerRead.prototype, 'fill', function (this: RunnerRead, writer: ByteWriter) {
    if (this.rows > 500 && this.rows < 1500 && this.isClientBehind) buffersInUse.add(batchBuffers.inUse);
    return fill.call(this, writer);
  });
  expectRows(send(2000), 2000);
  assert.deepEqual([...buffersInUse], [2]);
});

test('batches do not grow for a slow client', async t => {
  const { pass, send } = await start(t);
  const requested = t.mock.method(ScheduledRead.prototype, 'nextRequestBytes');
  const client = send(2000);
  for (let chunk = 0; chunk < 30; chunk++) {
    client.drain(STALLED);
    pass(200);
  }
  const chunks = requested.mock.calls.map(({ result }) => Math.floor(result! / CHUNK_SIZE));
  assert.ok(chunks.length > 8, `${chunks.length} requests`);
  // The read-ahead after a single chunk does not wait for the client, so it gets the smallest batch.
  assert.deepEqual(new Set(chunks), new Set([1, 4]));
  const afterBatches = chunks.filter((_, index) => chunks[index - 1] === 4);
  assert.deepEqual(new Set(afterBatches), new Set([1]), 'a request that has waited for the client gets one chunk');
});

test('batches do not count toward the limit for unread responses, and have their own', async t => {
  const { world, pass, send, expectRows, batchBuffers } = await start(t, { maxUnreadBytes: 32 * MIB });
  expectRows(send(400), 400);
  const stalled = Array.from({ length: 10 }, () => {
    const client = send(400);
    client.pendingBytes = 64 * 1024;
    pass(20);
    return client;
  });
  assert.equal(batchBuffers.inUse, 3, 'a sixteenth of the limit');
  assert.ok(world.engine.unread.bytes <= stalled.length * 3 * 70_000, 'three chunks for each client');
  for (const client of stalled) client.drain();
  for (const client of stalled) expectRows(client, 400);
});

test('a large row is not read ahead of a client that has paused', async t => {
  const { world, pass, send, expectRows } = await start(t);
  const client = send(200, 75);
  client.pendingBytes = 64 * 1024;
  pass(300);
  assert.ok(world.engine.unread.bytes < 700_000, `${world.engine.unread.bytes} unread bytes`);
  client.drain();
  expectRows(client, 200, 75);
});

test('the chunks of a batch do not wait for a slow step', async t => {
  const { world, pass } = await start(t);
  world.threads.clockReadMs = () => 0.05;
  const starts = t.mock.method(world.engine.readRunners!, 'start');
  const series = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 500000)';
  const client = world.connect('x');
  client.query(`${series} SELECT zeroblob(10000) FROM s WHERE n <= 30`);
  pass(30);
  assert.equal(client.answers.length, 0);
  assert.ok(starts.mock.calls[0]!.result!.bytes > 300_000 - 64 * 1024, 'only the last chunk is incomplete');
  assert.equal(starts.mock.calls[0]!.result!.hasChunk, false, 'the client has got the others');
});

test('a list succeeds without batches while unread responses fill their limit', async t => {
  const { world, send, expectRows, batchBuffers } = await start(t, { maxFastMs: 0 });
  new UnreadResponse(world.engine.unread, () => {}).set(world.engine.options.maxUnreadBytes);
  const take = t.mock.method(batchBuffers, 'take');
  expectRows(send(400), 400);
  assert.ok(take.mock.callCount() > 0 && take.mock.calls.every(({ result }) => result === undefined));
});

test('a lookup stays on the main thread during and after a list with the same SQL', async t => {
  const { world, send, expectRows } = await start(t, { maxFastMs: 10 });
  const starts = t.mock.method(world.engine.readRunners!, 'start');
  for (let round = 1; round <= 2; round++) {
    const list = send(400);
    expectRows(send(1), 1);
    expectRows(list, 400);
    expectRows(send(1), 1);
    assert.equal(starts.mock.callCount(), round);
  }
});

for (const seed of seeds(2)) {
  test(`lists return their rows amid slow clients, cancellations and lost threads (seed ${seed})`, async t => {
    const random = new SeededRandom(seed);
    const { world, pass, send, expectRows, batchBuffers } = await start(t, { maxStatementMs: 0 });
    const run = t.mock.method(ReadRunner.prototype, 'run');
    const expected = new Map<EngineClient, [rows: number, largeRow: number]>();
    world.threads.clockReadMs = () => random.pick([0, 0.05, 0.5]);
    for (let step = 0; step < 40; step++) {
      const list: [number, number] = [random.pick([1, 100, 300, 700]), random.pick([0, 0, 30, 90, 300])];
      const client = send(...list);
      expected.set(client, list);
      if (random.chance(0.3)) client.pendingBytes = STALLED;
      pass(random.pick([0, 2, 10, 150]));
      const other = random.pick([...expected.keys()]);
      if (random.chance(0.1)) (run.mock.calls.at(-1)?.this as ReadRunner | undefined)?.stop();
      if (random.chance(0.25)) {
        if (random.chance(0.5)) other.close();
        else other.send(requests.interrupt);
        expected.delete(other);
      }
      other.drain();
    }
    for (const client of expected.keys()) client.drain();
    let lost = 0;
    for (const [client, list] of expected) {
      for (let ms = 0; client.answers.length === 0 && ms < 5000; ms++) pass(1);
      const [answer] = client.answers;
      if (answer?.kind === 'failure' && /worker thread .* exited/.test(answer.message)) lost++;
      else expectRows(client, ...list);
    }
    assert.ok(lost <= world.threads.stoppedCount, 'a lost thread fails only the read that it was running');
    pass(1000);
    assert.equal(batchBuffers.inUse, 0);
    assert.equal(world.engine.unread.bytes, 0);
  });
}
