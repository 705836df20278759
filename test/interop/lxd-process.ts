/**
 * `lxd-process.js ROUND...`, in the namespaces of lxd.test.ts. Each round starts LXD, checks the writes of all earlier
 * rounds, writes with concurrent clients, and stops or kills LXD.
 */

import { until } from '../support/wait.ts';
import { Daemon, Profiles } from './lxd-daemon.ts';

export type Round = 'c' | 'ours' | 'ours-killed';

const CLIENTS = 4;
const PROFILES_PER_CLIENT = 3;

const rounds = process.argv.slice(2) as Round[];
const profiles = new Profiles();

function startClients(daemon: Daemon, count: number): Promise<void>[] {
  return Array.from({ length: CLIENTS }, async () => {
    for (let i = 0; i < count; i++) await profiles.write(daemon);
  });
}

async function writeAndStop(daemon: Daemon): Promise<void> {
  await Promise.all(startClients(daemon, PROFILES_PER_CLIENT));
  await profiles.check(daemon);
  await daemon.stop();
}

async function killWhileWriting(daemon: Daemon): Promise<void> {
  const wanted = profiles.count + CLIENTS * PROFILES_PER_CLIENT;
  const clients = startClients(daemon, Infinity);
  await Promise.race([...clients, until(() => profiles.count >= wanted, 'the clients have written')]);
  await daemon.kill();
  await Promise.allSettled(clients);
}

for (const [index, round] of rounds.entries()) {
  console.error(`round ${index}: ${round}`);
  const daemon = new Daemon('lxd', round === 'c' ? 'c' : 'ours');
  await daemon.start();
  await profiles.check(daemon);
  if (round === 'ours-killed') await killWhileWriting(daemon);
  else await writeAndStop(daemon);
}
