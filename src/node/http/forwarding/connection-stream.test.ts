import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { ConnectionStream } from './connection-stream.ts';

test('a chunk counts as written once the connection has released its buffer', async () => {
  const stream = new ConnectionStream();
  const nothing = (): void => {};
  let isFree = true;
  const send = (): boolean => isFree;
  stream.attach({ peer: '', pendingBytes: 100, send, pause: nothing, resume: nothing, end: nothing, destroy: nothing });
  const written: string[] = [];
  stream.write('first', () => written.push('first'));
  isFree = false;
  stream.write('second', () => written.push('second'));
  await turn();
  assert.deepEqual(written, ['first']);
  stream.handlers.drained();
  await turn();
  assert.deepEqual(written, ['first', 'second']);
});
