/** `status` and `/ready` on real nodes whose system calls on the data directory hang. Requires gcc. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { httpAddresses, ServedCluster } from '../support/cluster/cluster.ts';
import { statusShowing } from '../support/cluster/witness.ts';
import { FaultyDisk } from '../support/faults/faulty-disk.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { DEADLINE_MS, until, within } from '../support/wait.ts';

const RESUME_MS = 15_000;
const LARGE_WRITE = 'INSERT INTO t VALUES (randomblob(1500000))';
const skip = process.platform !== 'linux' && 'requires Linux';

async function startWithFaultyDisks(t: TestContext): Promise<{ cluster: ServedCluster; disks: FaultyDisk[] }> {
  const workDirectory = temporaryDirectory(t);
  const disks: FaultyDisk[] = [];
  const cluster = await ServedCluster.start(t, 3, ['--http', '127.0.0.1:0'], directory => {
    disks.push(new FaultyDisk(directory, workDirectory));
    return disks.at(-1)!.env;
  });
  return { cluster, disks };
}

test('writes resume when a disk hangs, and status and /ready report the node', { skip }, async t => {
  const { cluster, disks } = await startWithFaultyDisks(t);
  const http = await httpAddresses(cluster);
  const db = await cluster.client('app.db');
  await db.exec('CREATE TABLE t (x)');
  const findLeader = async (): Promise<number> => cluster.members.indexOf(await cluster.leader());

  async function readyReturns(member: number, status: number): Promise<void> {
    const signal = AbortSignal.timeout(DEADLINE_MS);
    const isReturned = async (): Promise<boolean> =>
      (await fetch(`http://${http[member]}/ready`, { signal })).status === status;
    await until(isReturned, `/ready returns ${status}`, RESUME_MS);
  }

  async function isReported(member: number): Promise<void> {
    await readyReturns(member, 503);
    const { address } = cluster.members[member]!;
    const isHang = (problem: string): boolean =>
      problem.includes(address) && problem.includes('disk does not complete');
    const status = await statusShowing(cluster.servers, 'the hung disk', ({ problems }) => problems.some(isHang));
    assert.equal(status.isHealthy, false);
    await readyReturns(await findLeader(), 200);
  }

  const leader = await findLeader();
  disks[leader]!.hang();
  const interrupted = assert.rejects(db.exec(LARGE_WRITE), { committed: 'unknown' });
  const resumed = interrupted.then(() => db.exec('INSERT INTO t VALUES (1)'));
  await within(resumed, 'writes resume', RESUME_MS);
  await isReported(leader);
  disks[leader]!.heal();
  await readyReturns(leader, 200);

  const successor = await findLeader();
  const follower = disks.findIndex((_, member) => member !== leader && member !== successor);
  disks[follower]!.hang();
  await within(db.exec(LARGE_WRITE), 'a write without the follower', RESUME_MS);
  await isReported(follower);
});

test('cached reads continue while the log writes of all members hang', { skip }, async t => {
  const { cluster, disks } = await startWithFaultyDisks(t);
  const db = await cluster.client('app.db');
  await db.exec('CREATE TABLE t (x)');
  // Only after fast writes would a node consider a blocking one.
  for (let i = 0; i < 200; i++) await db.exec('INSERT INTO t VALUES (1)');
  const reader = await cluster.client('app.db');
  const count = async (): Promise<unknown> => (await reader.query('SELECT count(*) AS n FROM t'))[0]!['n'];
  assert.equal(await count(), 200);

  for (const disk of disks) disk.hangWrites();
  const write = db.exec('INSERT INTO t VALUES (1)');
  try {
    for (let i = 0; i < 50; i++) assert.equal(await within(count(), 'a cached read', RESUME_MS), 200);
  } finally {
    for (const disk of disks) disk.heal();
  }
  await write;
  assert.equal(await count(), 201);
});
