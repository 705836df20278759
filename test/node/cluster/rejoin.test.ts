/** A member that was down for so long that it must rejoin its cluster. */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { NumberedWrites, TestCluster, type Member } from '../../support/cluster/cluster.ts';
import { SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 30_000;

test('a member without a cluster identity whose known peers are all gone logs how to rejoin', async t => {
  // The log does not go back to the configuration that the absent member knows.
  const cluster = await TestCluster.start(t, 3, { snapshotThreshold: 4, snapshotTrailing: 1, ...SHORT_ELECTIONS });
  const [first, away, third] = cluster.members as [Member, Member, Member];
  await away.stop();
  // As if version 0.1.0 had made the directory.
  rmSync(path.join(away.directory, 'dqlite-node-id'));
  const others = [await cluster.join('voter'), await cluster.join('voter')];
  for (const old of [third, first]) {
    await cluster.admin.remove(old.id);
    await old.stop();
  }
  const writes = await NumberedWrites.start(await cluster.client('x.db'), 2);
  await writes.more(20);
  await away.start();
  const isTold = (): boolean => away.warnings.some(warning => warning.includes('must rejoin'));
  await until(isTold, 'the message', DEADLINE_MS);
  const message = away.warnings.find(warning => warning.includes('must rejoin'))!;
  const commands = others.map(({ address }) => [
    `move its directory aside, and start it with "dqlite-node serve --join ${address}"`,
    `"dqlite-node cluster -s ${address} remove ${away.id}"`,
  ]);
  assert.ok(
    commands.some(pair => pair.every(command => message.includes(command))),
    message,
  );
  await away.stop();
  rmSync(away.directory, { recursive: true });
  await away.start({ join: [others[0]!.address] });
  const isVoter = async (): Promise<boolean> => (await cluster.roles())[String(away.id)] === 'voter';
  await until(isVoter, 'it is a voter again', DEADLINE_MS);
  await writes.more(20);
  await writes.stop();
  await writes.verify();
});
