/** A node reports a health finding while its cause lasts, and only then. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FileError } from '../../src/base/host/index.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { surveyCluster } from '../../src/client/cluster/survey.ts';
import { LeaderAccess } from '../../src/client/internal.ts';
import type { PeerProgress } from '../../src/core/raft/index.ts';
import { clientOf, feedWorld } from './feed-simulation.ts';
import { WitnessWorld, type Machine } from './witness/world.ts';

/** Runs a script on two voters that have a witness. */
function withPair(script: (world: WitnessWorld, leader: Machine) => Promise<void>): Promise<void> {
  const world = new WitnessWorld({ seed: 1 });
  return world.run(async () => {
    await world.protected();
    assert.equal(await findingsOf(world, world.leader!), '');
    await script(world, world.leader!);
  });
}

/** Returns a line for each finding. */
async function findingsOf(world: WitnessWorld, { address }: Machine): Promise<string> {
  const replies = await surveyCluster(world.clientHost, [address], undefined);
  const { findings } = replies.find(reply => reply.address === address)!.report!;
  return findings!.map(({ severity, kind, message }) => `${severity} ${kind}: ${message}`).join('\n');
}

/** Makes the leader see C dqlite, whatever the member replies. */
function disguiseAsC(progress: PeerProgress): void {
  Object.defineProperty(progress, 'isDqliteNode', { get: () => false, set: () => {} });
}

test('reports a member that does not enforce freezing only while a database is frozen', () =>
  withPair(async (world, leader) => {
    const { cluster } = new LeaderAccess(world.clientHost, [leader.address]);
    await (await world.connect('tenant')).exec('CREATE TABLE t (a)');
    await cluster.freeze('tenant');
    assert.equal(await findingsOf(world, leader), '');
    // The follower restarts as C dqlite.
    const [progress] = leader.replica!.raft.progress!.values();
    disguiseAsC(progress!);
    assert.match(
      await findingsOf(world, leader),
      new RegExp(`^problem freeze-not-enforced: .* remove ${progress!.peer.address}$`),
    );
    await cluster.unfreeze('tenant');
    assert.equal(await findingsOf(world, leader), '');
  }));

test('a member that ignores quotas is reported, and prevents setting a quota but not removing one', () =>
  withPair(async (world, leader) => {
    const { cluster } = new LeaderAccess(world.clientHost, [leader.address]);
    await cluster.setQuota('a', 1e6);
    assert.equal(await findingsOf(world, leader), '');
    const [progress] = leader.replica!.raft.progress!.values();
    disguiseAsC(progress!);
    assert.match(await findingsOf(world, leader), /^warning quota-not-enforced: /);
    await assert.rejects(cluster.setQuota('b', 1e6), /runs C dqlite, which would ignore it/);
    await cluster.removeQuota('a');
    assert.equal(await findingsOf(world, leader), '');
  }));

test('reports a data directory that cannot be checked for 8 s', t =>
  withPair(async (world, leader) => {
    const { mock } = t.mock.method(leader.host.files, 'stamps', () => Promise.reject(new Error('bad disk')));
    await world.sleep(7000);
    assert.equal(await findingsOf(world, leader), '');
    await world.sleep(4000);
    assert.match(await findingsOf(world, leader), /^problem files-unchecked: .*\(bad disk\)/);
    mock.restore();
    await world.sleep(3000);
    assert.equal(await findingsOf(world, leader), '');
  }));

test('reports a data directory whose check hangs', t =>
  withPair(async (world, leader) => {
    t.mock.method(leader.host.files, 'stamps', () => new Promise(() => {}));
    await world.sleep(11_000);
    assert.match(await findingsOf(world, leader), /^problem files-unchecked: .*the disk does not respond/);
  }));

test('reports a hung disk without the file check that it blocks', t =>
  withPair(async (world, leader) => {
    for (const method of ['stamps', 'open'] as const)
      t.mock.method(leader.host.files, method, () => new Promise(() => {}));
    await world.sleep(17_000);
    const findings = await findingsOf(world, leader);
    assert.match(findings, /disk-unresponsive/);
    assert.doesNotMatch(findings, /files-unchecked/);
  }));

test('reports a failing disk without the logged errors that it causes', t =>
  withPair(async (world, leader) => {
    const { files } = leader.host;
    const fail = (path: string): Promise<never> => Promise.reject(new FileError('EIO', path, `${path}: bad disk`));
    // The file check logs only the first failure in a row.
    for (let round = 0; round < 4; round++) {
      const { mock } = t.mock.method(files, 'stamps', fail);
      await world.sleep(2000);
      mock.restore();
      await world.sleep(round < 3 ? 10_000 : 0);
    }
    assert.match(await findingsOf(world, leader), /task-failing/);
    t.mock.method(files, 'open', fail);
    await world.sleep(13_000);
    const findings = await findingsOf(world, leader);
    assert.match(findings, /disk-failing/);
    assert.doesNotMatch(findings, /task-failing/);
  }));

test('reports a witness until it is set up', () => {
  const world = new WitnessWorld({ seed: 1 });
  for (const { name } of world.members) world.store.faults.set(name, 'read-only');
  return world.run(async () => {
    await world.sleep(10_000);
    for (const machine of world.members) {
      const reason = machine === world.leader ? 'read-only' : 'the leader does that';
      assert.match(await findingsOf(world, machine), new RegExp(`^problem witness-missing: .*${reason}`));
    }
    world.store.faults.clear();
    await world.protected();
    for (const machine of world.members) assert.equal(await findingsOf(world, machine), '');
  });
});

for (const [change, location, reason] of [
  ['moved', '/other', "differs from the cluster's witness /other"],
  ['turned off', undefined, 'is turned off'],
] as const) {
  test(`reports that the witness option is ignored after the witness is ${change}`, () =>
    withPair(async (world, leader) => {
      await leader.replica!.witness.set(location);
      await world.until(() => leader.state?.location === location, `the witness is ${change}`);
      assert.match(await findingsOf(world, leader), new RegExp(`^warning witness-option-ignored: .*${reason}`));
    }));
}

test('reports and logs a transaction behind which writes keep failing', async () => {
  const lines: string[] = [];
  const world = feedWorld({}, line => lines.push(line));
  const statusNow = () => clusterStatus(world.clientHost, world.servers);
  const script = async (): Promise<void> => {
    await world.found();
    const [operator, application] = [clientOf(world), clientOf(world)];
    await operator.exec('CREATE TABLE t (a)');
    await operator.transaction(async tx => {
      let failures = 0;
      while (failures < 30) {
        await tx.exec('INSERT INTO t VALUES (1)');
        void application.exec('INSERT INTO t VALUES (2)').catch(() => failures++);
        await world.sleep(250);
      }
      const { isHealthy, findings } = await statusNow();
      assert.deepEqual([isHealthy, findings.map(({ kind }) => kind)], [true, ['writes-blocked']]);
      assert.match(findings[0]!.message, /writes to "app" .* in a write transaction .* stop the client at /);
    });
    assert.deepEqual((await statusNow()).findings, []);
    assert.equal(lines.filter(line => line.includes('because the write lock is held')).length, 1);
    await Promise.all([operator.close(), application.close()]);
  };
  await world.scheduler.run(Promise.race([script(), world.violation]));
});
