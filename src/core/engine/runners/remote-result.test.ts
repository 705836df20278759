import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost, silentLogger } from '../../../base/host/index.ts';
import { ByteWriter } from '../../../base/lib/bytes.ts';
import { UnreadResponses } from '../memory/unread.ts';
import type { ReadJob } from './read-messages.ts';
import { RunnerRead } from './runner-read.ts';

const MIB = 1024 * 1024;
const { clock } = nodejsHost();

function start(unread: UnreadResponses): { readonly result: RunnerRead; readonly wanted: () => number } {
  let wanted = 0;
  const scheduler = { clock, unread, scheduleChunk: () => void wanted++, drop() {} };
  const version = { shared: () => assert.fail('it is not read'), release() {} };
  const result = new RunnerRead(1, {} as ReadJob, version, scheduler);
  result.requestChunk();
  return { result, wanted: () => wanted };
}

test('produces only small result chunks until the client has consumed the previous one', () => {
  const unread = new UnreadResponses(10 * MIB, clock, silentLogger);
  const { result, wanted } = start(unread);
  result.received(new Uint8Array(1000), false);
  assert.equal(wanted(), 2);
  result.received(new Uint8Array(4 * MIB), false);
  assert.equal(unread.bytes, 4 * MIB + 1000);
  const writer = new ByteWriter();
  result.fill(writer);
  result.fill(writer);
  assert.equal(unread.bytes, 0);
  assert.equal(wanted(), 2, 'the client has not taken the large piece yet');
  let isFilled = false;
  result.whenCanFill(() => (isFilled = true));
  assert.equal(wanted(), 3);
  result.received(new Uint8Array(8), true);
  assert.equal(isFilled, true);
  assert.equal(result.fill(writer), true);
});

test('a result fails with an error if there is no memory for its next chunk', () => {
  const unread = new UnreadResponses(10 * MIB, clock, silentLogger);
  const first = start(unread).result;
  first.received(new Uint8Array(8 * MIB), false);
  const { result } = start(unread);
  result.received(new Uint8Array(4 * MIB), false);
  assert.throws(() => result.fill(new ByteWriter()), /maxUnreadBytes/);
  first.close();
  assert.equal(unread.bytes, 0);
});
