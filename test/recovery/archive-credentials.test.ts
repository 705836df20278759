/** A credentials callback runs in the application's thread, for the node's thread and for the one with historical queries. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Node } from '../../src/node/index.ts';
import { FakeS3, s3Error } from '../support/archive/fake-s3.ts';
import { ask } from '../support/http/http.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 60_000;

test('an embedded node archives, and reads its archive, with rotating credentials from a callback', async t => {
  const s3 = await FakeS3.start(t);
  let valid = 'FIRST';
  s3.intercept = ({ keyId }) => (keyId === valid ? undefined : s3Error(400, 'ExpiredToken'));
  const node = await Node.start({
    ...{ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t), http: { address: '127.0.0.1:0' } },
    archive: { to: 's3://bucket/app', endpoint: s3.endpoint, keys: async () => ({ id: valid, secret: 'secret' }) },
  });
  try {
    const db = await node.connect('app');
    await db.exec('CREATE TABLE t (a)');
    const hasWritten = (): boolean => s3.seen.some(({ method, keyId }) => method === 'PUT' && keyId === valid);
    await until(hasWritten, 'the first keys are used', DEADLINE_MS);
    valid = 'SECOND';
    await db.exec("INSERT INTO t VALUES ('tea')");
    await until(hasWritten, 'the second keys are used', DEADLINE_MS);
    const body = JSON.stringify({ at: (await db.token()).split(/[-_]/)[1], sql: 'SELECT a FROM t' });
    assert.match((await ask(node.httpAddress!, '/app/past', { body })).text, /"rows":\[\["tea"\]\]/);
    await db.close();
  } finally {
    await node.close();
  }
});
