import { pbkdf2 } from 'node:crypto';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { withFullPool } from '../../../test/support/thread-pool.ts';
import { until } from '../../../test/support/wait.ts';
import { sampleThreadPool } from './thread-pool.ts';

const LINUX = { skip: process.platform !== 'linux' && 'this needs /proc' };

test('hung file calls fill the pool, but do not count as computing', LINUX, async t => {
  await withFullPool(t, () => until(() => sampleThreadPool() === 'full', 'a full pool'));
  await until(() => sampleThreadPool() === 'free', 'a free pool');
});

test('password hashes count as computing', LINUX, async () => {
  const stop = new AbortController();
  const hashing = Array.from({ length: 32 }, async () => {
    while (!stop.signal.aborted) await promisify(pbkdf2)('password', 'salt', 50_000, 32, 'sha256');
  });
  await until(() => sampleThreadPool() === 'computing', 'a computing pool').finally(() => stop.abort());
  await Promise.all(hashing);
});
