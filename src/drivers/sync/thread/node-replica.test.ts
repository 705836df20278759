import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost } from '../../../base/host/index.ts';
import { DqliteError, type ErrorCode } from '../../../base/lib/errors.ts';
import type { Node } from '../../../node/index.ts';
import { NodeReplica } from './node-replica.ts';

const { clock } = nodejsHost();

/** Polls a leader that responds with an error, for up to 200 ms. Returns the number of requests and the elapsed time. */
async function catchUp(code: ErrorCode): Promise<{ asked: number; ms: number }> {
  let asked = 0;
  const token = (): Promise<string> => {
    asked++;
    return Promise.reject(new DqliteError(code, 'no answer'));
  };
  const node = { isLeader: true, id: 1n, connect: () => Promise.resolve({ token }) };
  const copy = new NodeReplica(node as unknown as Node, clock, 'x.db');
  const startMs = clock.monotonicMs();
  await copy.freshness.catchUp(startMs + 200, undefined);
  assert.ok(copy.freshness.isBehind);
  return { asked, ms: clock.monotonicMs() - startMs };
}

test('catching up asks a C dqlite leader only once, but retries a few times if there is no leader', async () => {
  assert.equal((await catchUp('UNSUPPORTED')).asked, 1);
  const { asked, ms } = await catchUp('NO_LEADER');
  assert.ok(asked > 1 && asked < 10, `${asked}`);
  assert.ok(ms >= 200, `${ms}`);
});
