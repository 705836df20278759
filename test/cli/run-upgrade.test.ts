/** A rolling upgrade of `dqlite-node run` from the last release. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { connect } from '../../src/client/index.ts';
import { lastReleaseDirectory, mainOf } from '../support/builds/last-release.ts';
import { run } from '../support/child.ts';
import { statusShowing } from '../support/cluster/witness.ts';
import { MAIN } from '../support/paths.ts';
import { freePorts } from '../support/ports.ts';
import { checkCounts, isAlive, SupervisedMachine } from '../support/supervision/machine.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const START_MS = 180_000;

test('an application keeps its writes and moves between versions while its machines are upgraded', async t => {
  const root = temporaryDirectory(t);
  const machines: SupervisedMachine[] = [];
  for (const name of ['a', 'b', 'c']) {
    const setting = { name, directory: path.join(root, name), host: '127.0.0.1', port: await freePorts(5) };
    machines.push(new SupervisedMachine(t, { ...setting, args: [], env: { WRITE_MS: '100' } }));
  }
  const servers = machines.map(({ address }) => address);
  const settled = () =>
    statusShowing(
      servers,
      'a healthy cluster with one running instance',
      ({ isHealthy, mayFail, applications }) => {
        const states = applications?.[0]?.machines.map(({ state }) => state).toSorted();
        return isHealthy && mayFail === 1 && states?.join() === 'running,standby,standby';
      },
      START_MS,
    );
  const acknowledged: number[] = [];
  const writeThrough = async (forwarders: readonly SupervisedMachine[]): Promise<void> => {
    for (const forwarder of forwarders) {
      const { n } = await forwarder.ask('/add');
      assert.ok(n !== undefined, `a write through ${forwarder.name} failed`);
      acknowledged.push(n);
    }
  };
  const moveTo = async (target: SupervisedMachine): Promise<void> => {
    const { code, stderr } = await run(t, process.execPath, [MAIN, 'move', target.address, '-s', servers.join()]);
    assert.equal(code, 0, stderr);
    assert.equal((await target.ask('/')).machine, target.name);
    await settled();
    await writeThrough(machines);
  };

  for (const machine of machines) machine.start(machines, { main: mainOf(lastReleaseDirectory()) });
  await settled();
  for (const machine of machines) {
    await moveTo(machine);
    machine.supervisor.signal('SIGTERM');
    assert.equal((await machine.supervisor.end()).code, 0, machine.supervisor.stderr);
    await writeThrough(machines.filter(other => other !== machine));
    machine.start(machines);
    await settled();
    await moveTo(machine);
  }

  assert.equal(machines.flatMap(({ starts }) => starts).filter(({ pid }) => isAlive(pid)).length, 1);
  await using db = await connect({ servers, database: 'app.db' });
  checkCounts(await db.sql<{ n: number; epoch: number }>`SELECT n, epoch FROM counts ORDER BY rowid`, acknowledged);
});
