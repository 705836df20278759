/** A member whose directory was replaced by an older copy of it. */

import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { NumberedWrites, TestCluster } from '../support/cluster/cluster.ts';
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

test('an only voter does not start on an older directory copy, and changes nothing in it', async t => {
  const cluster = await TestCluster.start(t, 1);
  const [voter] = cluster.members;
  await cluster.join('standby');
  const copy = path.join(temporaryDirectory(t), 'copy');
  const write = async (): Promise<void> => {
    const writes = await NumberedWrites.start(await cluster.client('x.db'), 1);
    await writes.more(5);
    await writes.stop();
  };
  await write();
  await voter!.stop();
  cpSync(voter!.directory, copy, { recursive: true });
  await voter!.start();
  await write();
  await cluster.caughtUp();
  await voter!.stop();
  rmSync(voter!.directory, { recursive: true });
  cpSync(copy, voter!.directory, { recursive: true });
  await assert.rejects(voter!.start(), { code: 'CONFIGURATION', message: /is an old copy/, hint: /an empty one/ });
  const contentsOf = (directory: string): object[] =>
    readdirSync(directory)
      .filter(name => !name.includes('lock'))
      .map(name => [name, readFileSync(path.join(directory, name))]);
  assert.deepEqual(contentsOf(voter!.directory), contentsOf(copy));
});
