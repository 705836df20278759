/** A member whose directory was replaced by an older copy of it. */

import assert from 'node:assert/strict';
import { cpSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { run } from '../support/child.ts';
import { NumberedWrites, TestCluster } from '../support/cluster/cluster.ts';
import { MAIN } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

test('a voter restored from an older directory copy automatically rejoins as a new member and catches up', async t => {
  const cluster = await TestCluster.start(t, 3);
  const writes = await NumberedWrites.start(await cluster.client('x.db'), 2);
  const leader = await cluster.leader();
  const voter = await cluster.follower();
  const copy = path.join(temporaryDirectory(t), 'copy');
  await writes.more(20);
  await voter.stop();
  cpSync(voter.directory, copy, { recursive: true });
  await voter.start();
  await writes.more(50);
  await writes.stop();
  await cluster.caughtUp();
  await voter.stop();
  rmSync(voter.directory, { recursive: true });
  cpSync(copy, voter.directory, { recursive: true });
  await voter.start();
  const isNoted = (): boolean => leader.warnings.some(text => text.startsWith('a voter lacks entries'));
  await until(isNoted, 'the leader notices', 30_000);
  await until(async () => (await cluster.roles())[String(voter.id)] === 'voter', 'it votes again', 30_000);
  await cluster.same('x.db');
  await writes.verify();
  assert.equal((await cluster.leader()).id, leader.id, 'one leader all the time');
});

/** Starts an only voter with a standby, and copies the voter's directory. */
async function copiedOnlyVoter(t: TestContext) {
  const cluster = await TestCluster.start(t, 1);
  const voter = cluster.members[0]!;
  const standby = await cluster.join('standby');
  const copy = path.join(temporaryDirectory(t), 'copy');
  const write = async (): Promise<void> => {
    const writes = await NumberedWrites.start(await cluster.client('x.db'), 1);
    await writes.more(5);
    await writes.stop();
    await cluster.caughtUp();
  };
  const putBack = async (): Promise<void> => {
    await voter.stop();
    rmSync(voter.directory, { recursive: true });
    cpSync(copy, voter.directory, { recursive: true });
  };
  /** Runs `recover` on the voter, and keeps both members. */
  const recover = async (): Promise<void> => {
    const members = [`${voter.id},${voter.address},voter`, `${standby.id},${standby.address},standby`];
    const args = ['recover', '--dir', voter.directory, ...members.flatMap(member => ['--member', member]), '--yes'];
    const { code, stderr } = await run(t, process.execPath, [MAIN, ...args]);
    assert.equal(code, 0, stderr);
  };
  await write();
  await voter.stop();
  cpSync(voter.directory, copy, { recursive: true });
  return { voter, standby, write, putBack, recover };
}

const OLD_COPY = { code: 'CONFIGURATION', message: /is an old copy/, hint: /an empty one/ };

test('an only voter starts on an older directory copy only after recover', async t => {
  const { voter, write, putBack, recover } = await copiedOnlyVoter(t);
  await voter.start();
  await write();
  await putBack();
  await assert.rejects(voter.start(), OLD_COPY);
  await recover();
  await voter.start();
});

test('an only voter does not start on a directory copy from before a recovery', async t => {
  const { voter, standby, write, putBack, recover } = await copiedOnlyVoter(t);
  await standby.stop();
  await recover();
  rmSync(standby.directory, { recursive: true });
  cpSync(voter.directory, standby.directory, { recursive: true });
  await voter.start();
  await standby.start();
  await write();
  await putBack();
  await assert.rejects(voter.start(), OLD_COPY);
});
