/** An archive directory that hangs stops neither commits nor the shutdown. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Connection } from '../support/client/connection.ts';
import { serve } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

test('a node commits and exits with 0 while a call to its archive hangs', { timeout: 120_000 }, async t => {
  const [directory, archive] = [temporaryDirectory(t), temporaryDirectory(t)];
  // One hung call would fill this thread pool.
  const options = { directory, args: ['--archive', archive], env: { ...process.env, UV_THREADPOOL_SIZE: '1' } };
  const first = await serve(t, options);
  const creator = await Connection.open(first.address, 'app.db');
  await creator.exec('CREATE TABLE t (x)');
  await until(() => readdirSync(archive).length > 0, 'the cluster is archived');
  await first.stop();
  // The archiver reads this record before anything else. Opening a FIFO blocks until it has a writer.
  const timelines = path.join(archive, readdirSync(archive)[0]!, 'timelines');
  mkdirSync(timelines, { recursive: true });
  execFileSync('mkfifo', [path.join(timelines, '00001.json')]);
  const chunks = (): string[] => readdirSync(path.join(timelines, '../log'));
  const before = chunks();

  const second = await serve(t, options);
  const writer = await Connection.open(second.address, 'app.db');
  // Writes of this size go through the thread pool.
  for (let i = 0; i < 5; i++) await writer.exec('INSERT INTO t VALUES (randomblob(2000000))');
  const startMs = performance.now();
  await second.stop();
  assert.ok(performance.now() - startMs < 30_000, 'the node waited for the call to time out');
  assert.deepEqual(chunks(), before, 'the archiver was not blocked');
});
