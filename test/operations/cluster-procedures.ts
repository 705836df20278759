/** The procedures that change the cluster's secret, leader or members. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { until } from '../support/wait.ts';
import { CLUSTER_SECRET, newMember, type Deployment, type Member } from './deployment.ts';
import type { Site } from './procedure.ts';

async function leaderOf({ deployment, db }: Site): Promise<Member> {
  const { address } = await db.cluster.leader();
  return deployment.members.find(member => member.address === address)!;
}

async function installSecrets(deployment: Deployment, ...secrets: string[]): Promise<void> {
  const reloads = deployment.members.map(member => {
    const node = deployment.processOf(member);
    const logLength = node.stderr.length;
    return until(() => node.stderr.includes('the secret has changed', logLength), `${member.name} reloads the secret`);
  });
  deployment.writeFile(CLUSTER_SECRET, secrets.join(''));
  await Promise.all(reloads);
}

export async function rotateSecret({ deployment }: Site): Promise<void> {
  const oldSecret = readFileSync(deployment.pathOf(CLUSTER_SECRET), 'utf8');
  const newSecret = await deployment.succeed('secret');
  await installSecrets(deployment, oldSecret, newSecret);
  await deployment.renewClientSecret();
  await installSecrets(deployment, newSecret, oldSecret);
  await deployment.untilStatus([], /the archive does not need the old secret/g, deployment.members.length);
  await installSecrets(deployment, newSecret);
  await deployment.renewClientSecret();
}

export async function transferLeadership(site: Site): Promise<void> {
  const leader = await leaderOf(site);
  await site.application.atPeak(() => site.deployment.succeed('cluster', 'transfer'));
  assert.notEqual(await leaderOf(site), leader);
}

export async function rollingRestart(site: Site): Promise<void> {
  const { deployment, application } = site;
  const leader = await leaderOf(site);
  const followers = deployment.members.filter(member => member !== leader);
  await deployment.untilHealthy('--restart-check');
  for (const member of [...followers, leader]) {
    await application.atPeak(() => deployment.stop(member, 'SIGTERM'));
    await deployment.serve(member);
    await deployment.untilHealthy('--restart-check');
    deployment.sendHttpTo(member);
  }
}

export async function addAndRemoveNode({ deployment }: Site): Promise<void> {
  const member = await newMember('node4');
  await deployment.serve(member);
  await deployment.untilStatus(['--json'], /"role": "standby"/g, 1);
  await deployment.succeed('cluster', 'remove', member.address);
  await deployment.stop(member, 'SIGTERM');
  await deployment.wipe(member);
  await deployment.untilHealthy();
}

export async function replaceLeader(site: Site): Promise<void> {
  const { deployment, application } = site;
  const leader = await leaderOf(site);
  await application.atPeak(() => deployment.stop(leader, 'SIGKILL'));
  await deployment.wipe(leader);
  await deployment.serve(leader);
  await deployment.untilHealthy();
  deployment.sendHttpTo(leader);
}
