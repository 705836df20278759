/**
 * `lxd-cluster-process.js IMPLEMENTATION`, in the namespaces of lxd.test.ts. The first member runs on that implementation, and two
 * members on dqlite-node join it. The first member is killed as the leader and catches up from a snapshot. Then its successor
 * is killed.
 */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { messageOf } from '../../src/base/lib/errors.ts';
import { until } from '../support/wait.ts';
import { Daemon, Profiles, type Implementation } from './lxd-daemon.ts';

interface MemberRow {
  readonly server_name: string;
  readonly status: string;
  readonly roles: readonly string[];
}

/** With the defaults, a member would have to miss 20,000 entries before it needs a snapshot. */
const SHORT_LOG = { snapshotThreshold: 16, snapshotTrailing: 4 };
const PROFILES_AROUND_KILL = 6;
const FIRST_PORT = 8443;

const first = new Daemon('m1', process.argv[2] as Implementation, SHORT_LOG);
const others = ['m2', 'm3'].map(name => new Daemon(name, 'ours', SHORT_LOG));
const members = [first, ...others];
const profiles = new Profiles();

const isOnline = ({ status }: MemberRow): boolean => status === 'Online';
const addressOf = (member: Daemon): string => `127.0.0.1:${FIRST_PORT + members.indexOf(member)}`;

async function listMembers(): Promise<MemberRow[]> {
  return JSON.parse(await first.lxc('cluster', 'list', '--format', 'json')) as MemberRow[];
}

async function currentLeader(): Promise<Daemon> {
  const row = (await listMembers()).find(({ roles }) => roles.includes('database-leader'));
  assert.ok(row !== undefined, `${first.name} reports no leader`);
  return members.find(({ name }) => name === row.server_name)!;
}

function untilAllVote(): Promise<void> {
  return until(async () => {
    const voters = (await listMembers()).filter(row => isOnline(row) && row.roles.includes('database'));
    return voters.length === members.length;
  }, 'all members are online voters');
}

async function formCluster(): Promise<void> {
  await Promise.all(members.map(member => member.start()));
  await profiles.write(first);
  await first.lxc('config', 'set', 'core.https_address', addressOf(first));
  await first.lxc('cluster', 'enable', first.name);
  for (const member of others) {
    // After a slow start, LXD issues no token until its next heartbeat.
    await until(async () => (await listMembers()).every(isOnline), 'the members are online');
    const token = await first.lxc('cluster', 'add', '--quiet', member.name);
    await member.init({ cluster: { enabled: true, server_address: addressOf(member), cluster_token: token.trim() } });
  }
  await untilAllVote();
}

async function writeAndCheck(daemons: readonly Daemon[]): Promise<void> {
  await Promise.all(daemons.map(daemon => profiles.write(daemon)));
  await Promise.all(daemons.map(daemon => profiles.check(daemon)));
}

/** Writes through each daemon until `action` resolves. Single writes may fail, as they do during an election. */
async function whileWriting(daemons: readonly Daemon[], action: () => Promise<void>): Promise<void> {
  const done = new AbortController();
  const clients = daemons.map(async daemon => {
    while (!done.signal.aborted)
      await profiles.write(daemon).catch(error => console.error(`not acknowledged: ${messageOf(error)}`));
  });
  await action().finally(() => done.abort());
  await Promise.all(clients);
}

function untilWritten(count: number): Promise<void> {
  const wanted = profiles.count + count;
  return until(() => profiles.count >= wanted, `LXD has acknowledged ${count} more profiles`);
}

async function killWhileWriting(victim: Daemon): Promise<void> {
  const survivors = members.filter(member => member !== victim);
  await whileWriting(survivors, async () => {
    await untilWritten(PROFILES_AROUND_KILL);
    console.error(`killing ${victim.name}`);
    await victim.kill();
    await untilWritten(PROFILES_AROUND_KILL);
  });
  await writeAndCheck(survivors);
}

async function restart(member: Daemon): Promise<void> {
  await member.start();
  await untilAllVote();
  await writeAndCheck(members);
}

function loggedIndexes({ log }: Daemon, pattern: string): number[] {
  return Array.from(log.matchAll(new RegExp(`${pattern} index=(\\d+)`, 'g')), ([, index]) => Number(index));
}

/** Returns the indexes of the snapshots that a member has installed. */
function installedSnapshots(member: Daemon): number[] {
  if (member.implementation === 'ours') return loggedIndexes(member, 'msg="installed a snapshot from another node"');
  // C dqlite logs nothing, but it takes no snapshot of its own in its first 1,024 entries.
  const files = readdirSync(path.join(member.directory, 'database/global'));
  return files.flatMap(file => /^snapshot-\d+-(\d+)-\d+$/.exec(file)?.[1] ?? []).map(Number);
}

async function restartFirstFromSnapshot(): Promise<void> {
  // Each profile adds at least two entries, so the others take two snapshots and discard the entries before them.
  await whileWriting(others, () => untilWritten(SHORT_LOG.snapshotThreshold));
  await restart(first);
  await until(() => {
    const sent = others.flatMap(sender =>
      loggedIndexes(sender, `msg="a snapshot is being sent" to=${addressOf(first)}`),
    );
    return installedSnapshots(first).some(index => sent.includes(index));
  }, `${first.name} has installed a snapshot from the leader`);
}

/** LXD sends every query to the leader, so a member must lead before its copy of the data can be checked. */
async function checkCopyOfFirst(): Promise<void> {
  const leader = await currentLeader();
  // At shutdown, LXD transfers leadership to the first other voter.
  if (leader !== first) await leader.stop();
  assert.equal((await currentLeader()).name, first.name, 'the leader after the transfer');
  await writeAndCheck([first]);
}

await formCluster();
await writeAndCheck(members);

assert.equal((await currentLeader()).name, first.name, 'the leader of the new cluster');
await killWhileWriting(first);
await restartFirstFromSnapshot();

const successor = await currentLeader();
await killWhileWriting(successor);
await restart(successor);

await checkCopyOfFirst();
// The remaining daemons end with the PID namespace.
process.exit();
