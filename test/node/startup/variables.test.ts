/**
 * `serve`, `run`, `embed` and the synchronous driver, as processes, read the same variables and refuse the same
 * mistakes.
 */

import assert from 'node:assert/strict';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { connect } from '../../../src/client/index.ts';
import { FakeS3 } from '../../support/archive/fake-s3.ts';
import type { Child } from '../../support/child.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { singleNodeVariables, start, WAYS } from './ways.ts';

const NOWHERE = 'http://127.0.0.1:1';
const READY = /^ready/;
const skip = process.platform === 'win32';

async function stop(child: Child): Promise<void> {
  child.signal('SIGTERM');
  assert.equal((await child.end()).code, 0, child.stderr);
}

async function assertRefused(child: Child, reason: RegExp): Promise<void> {
  assert.notEqual((await child.end()).code, 0);
  assert.match(child.stderr, reason);
  assert.doesNotMatch(child.stdout, READY);
}

for (const way of WAYS) {
  test(`${way} archives to S3 with a secret, restarts without S3, and does not start empty`, { skip }, async t => {
    const s3 = await FakeS3.start(t);
    const keysFile = path.join(temporaryDirectory(t), 'keys');
    writeFileSync(keysFile, '[default]\naws_access_key_id = id\naws_secret_access_key = secret\n', { mode: 0o600 });
    const node = await singleNodeVariables(t);
    const variables = {
      ...node,
      DQLITE_ARCHIVE: 's3://bucket',
      DQLITE_S3_ENDPOINT: s3.endpoint,
      DQLITE_S3_KEYS_FILE: keysFile,
      AWS_ENDPOINT_URL: NOWHERE,
    };
    const target = { servers: [node['DQLITE_ADDRESS']!], database: 'app.db' };
    const query = async (sql: string): Promise<unknown> => {
      await using db = await connect({ ...target, secretFile: node['DQLITE_SECRET_FILE'] });
      return await db.query(sql);
    };

    const first = start(t, way, variables);
    await first.line(READY);
    await query('CREATE TABLE note AS SELECT 1 AS text');
    await assert.rejects(connect({ ...target, acquireTimeoutMs: 300 }), /requires TLS/);
    await stop(first);

    const second = start(t, way, { ...variables, DQLITE_S3_ENDPOINT: NOWHERE });
    await second.line(READY);
    assert.deepEqual(await query('SELECT * FROM note'), [{ text: 1 }]);
    await stop(second);

    rmSync(node['DQLITE_DIRECTORY']!, { recursive: true });
    const refused = start(t, way, variables);
    await assertRefused(refused, /cannot bootstrap an empty cluster/);
    const ignore = { embed: 'add node.archive.ignore', driver: 'add the option archive.ignore' }[way as string];
    assert.ok(refused.stderr.includes(ignore ?? 'add --archive-ignore'), refused.stderr);
    assert.match(refused.stderr, /dqlite-node restore --from .* --address ADDRESS/);
  });

  test(`${way} rejects an empty entry in the join list, and a relative archive`, { skip }, async t => {
    const node = await singleNodeVariables(t);
    await Promise.all([
      assertRefused(start(t, way, { ...node, DQLITE_JOIN: `${node['DQLITE_ADDRESS']},` }), /has an empty entry/),
      assertRefused(start(t, way, { ...node, DQLITE_ARCHIVE: 'backup' }), /DQLITE_ARCHIVE must be an absolute path/),
    ]);
  });
}

for (const way of ['serve', 'run'] as const) {
  test(`${way} --no-archive ignores the variable`, { skip }, async t => {
    const archive = path.join(temporaryDirectory(t), 'archive');
    const variables = { ...(await singleNodeVariables(t)), DQLITE_ARCHIVE: archive };
    await assertRefused(start(t, way, variables, '--no-archive', '--archive', archive), /cannot be combined/);
    const node = start(t, way, variables, '--no-archive');
    await node.line(READY);
    await stop(node);
    assert.ok(!existsSync(archive));
  });
}
