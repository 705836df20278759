import assert from 'node:assert/strict';
import { test } from 'node:test';
import { UnreadResponses } from '../../core/engine/index.ts';
import { nodejsHost, silentLogger } from '../../base/host/index.ts';
import { BufferedOutput } from './buffered.ts';

const MIB = 1024 * 1024;

const unread = new UnreadResponses(256 * MIB, nodejsHost().clock, silentLogger);

function buffered(bytes: number): BufferedOutput {
  const results = new BufferedOutput(unread, () => {});
  results.writer.offset = bytes;
  return results;
}

test('buffered results count toward a per-result limit and a node-wide limit until they are released', () => {
  const tooLarge = buffered(65 * MIB);
  assert.throws(() => tooLarge.flush(), /use a cursor/);
  tooLarge.release();
  const all = Array.from({ length: 4 }, () => buffered(60 * MIB));
  for (const results of all) results.flush();
  const last = buffered(60 * MIB);
  assert.throws(() => last.flush(), /maxUnreadBytes/);
  last.release();
  all[0]!.release();
  buffered(60 * MIB).flush();
});
