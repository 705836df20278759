/** The priorities of real threads (design rules, "Thread priorities"). Only Linux has them. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import os from 'node:os';
import { test } from 'node:test';
import { ServedCluster } from '../../support/cluster/cluster.ts';
import { until } from '../../support/wait.ts';

const SERIES = 'WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s)';
const ENDLESS = `${SERIES} SELECT max(n) FROM s`;
const DEADLINE_MS = 120_000;
const options = { skip: process.platform !== 'linux' };

/** Returns the CPU time of each worker thread, and whether its priority is below that of the process. */
function workersOf(pid: number): { cpuMs: number; isLowered: boolean }[] {
  return readdirSync(`/proc/${pid}/task`).flatMap(id => {
    try {
      const read = (file: string): string => readFileSync(`/proc/${pid}/task/${id}/${file}`, 'latin1');
      if (Number(id) === pid || read('comm') !== 'dqlite-node\n') return [];
      const isLowered = os.getPriority(Number(id)) > os.getPriority(pid);
      return [{ cpuMs: Number.parseInt(read('schedstat'), 10) / 1e6, isLowered }];
    } catch {
      return []; // The thread has exited.
    }
  });
}

const loweredCount = (pid: number): number => workersOf(pid).filter(({ isLowered }) => isLowered).length;

test('only a read without the write lock lowers the priority of its thread', options, async t => {
  const cluster = await ServedCluster.start(t, 1);
  const { pid } = cluster.members[0]!.server.child;
  const [writer, holder] = [await cluster.client('write'), await cluster.client('lock')];
  await writer.exec('CREATE TABLE t (a)');
  const locks = new AbortController();
  const { signal } = locks;
  const locking = Promise.allSettled([
    writer.exec(`INSERT INTO t ${ENDLESS}`, [], { signal }),
    holder.transaction(tx => tx.query(ENDLESS, [], { signal })),
  ]);
  const hasRunLong = (): boolean => workersOf(pid).filter(({ cpuMs }) => cpuMs > 2500).length === 2;
  await until(hasRunLong, 'the write and the read under the lock have run for seconds', DEADLINE_MS);
  assert.equal(loweredCount(pid), 0);
  locks.abort();
  await locking;

  const report = new AbortController();
  const canceled = assert.rejects(async () => writer.query(ENDLESS, [], { signal: report.signal }));
  await until(() => loweredCount(pid) === 1, 'the report has a low priority', DEADLINE_MS);
  report.abort();
  await canceled;
  await until(() => loweredCount(pid) === 0, 'its thread has stopped');
});

test('a leader on one core keeps its leadership while every runner is busy', options, async t => {
  const cluster = await ServedCluster.start(t, 3);
  const leader = await cluster.leader();
  const { pid } = leader.server.child;
  const [, core] = /Cpus_allowed_list:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'latin1'))!;
  execFileSync('taskset', ['--all-tasks', '--pid', '--cpu-list', core!, String(pid)]);
  const db = await cluster.client('short');
  await db.exec('CREATE TABLE t (a)');
  const controller = new AbortController();
  const { signal } = controller;
  const endless: PromiseLike<unknown>[] = [];
  for (let i = 0; i < 4; i++) {
    const tenant = await cluster.client(`tenant-${i}`);
    endless.push(tenant.query(ENDLESS, [], { signal }), tenant.query(`${ENDLESS} LIMIT 1`, [], { signal }));
    endless.push(tenant.exec(`CREATE TABLE t AS ${ENDLESS}`, [], { signal }));
  }
  let hasAnyEnded = false;
  const ended = Promise.all(endless.map(call => call.then(undefined, () => (hasAnyEnded = true))));
  let writes = 0;
  await until(
    async () => {
      await db.exec('INSERT INTO t VALUES (?)', [++writes]);
      return hasAnyEnded || workersOf(pid).filter(({ cpuMs }) => cpuMs > 1200).length >= 6;
    },
    'four writes and two reads have run for over a second',
    DEADLINE_MS,
  );
  assert.equal(hasAnyEnded, false, 'a change of leader would have ended the writes');
  assert.equal(await cluster.leader(), leader);
  assert.deepEqual(await db.query('SELECT count(*) AS n FROM t'), [{ n: writes }]);
  controller.abort();
  await ended;
});
