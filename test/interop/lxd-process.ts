/**
 * `lxd-process.js SHIM ROUND...`, in the namespaces of lxd.test.ts. Each round starts LXD, checks the writes of all earlier
 * rounds, writes with concurrent clients, and stops or kills LXD.
 */

import assert from 'node:assert/strict';
import { Child, run } from '../support/child.ts';
import { MAIN } from '../support/paths.ts';
import type { Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

export type Round = 'c' | 'ours' | 'ours-killed';

const CLIENTS = 4;
const PROFILES_PER_CLIENT = 3;
const NODE_STARTED = /^shim started (\d+)$/m;

assert.equal(process.ppid, 1, 'run lxd.test.js, which creates the namespaces for this program');
const [shim, ...rounds] = process.argv.slice(2) as [string, ...Round[]];
/** All processes end with the PID namespace. */
const scope: Scope = { after: () => {} };
/** The note of each profile that LXD has acknowledged. */
const acknowledged = new Map<string, string>();

async function outputOf(program: string, ...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await run(scope, program, args);
  assert.equal(code, 0, `${program} ${args.join(' ')}: ${stderr}`);
  return stdout;
}

async function start(round: Round): Promise<Child> {
  const preload = round === 'c' ? {} : { LD_PRELOAD: shim, SHIM_NODE: process.execPath, SHIM_MAIN: MAIN };
  const daemon = new Child(scope, 'lxd', [], { env: { ...process.env, ...preload } });
  daemon.process.stderr.on('data', (text: string) => process.stderr.write(text));
  await until(async () => {
    assert.equal(daemon.process.exitCode, null, 'LXD exited at startup');
    return (await run(scope, 'lxd', ['waitready', '--timeout', '1'])).code === 0;
  }, 'LXD is ready');
  assert.equal(NODE_STARTED.test(daemon.stderr), round !== 'c', 'whether LXD runs on dqlite-node');
  return daemon;
}

function startClients(prefix: string, profiles: number): Promise<void>[] {
  return Array.from({ length: CLIENTS }, async (_, client) => {
    for (let i = 0; i < profiles; i++) {
      const name = `${prefix}-${client}-${i}`;
      const note = `Zürich's ${name}`;
      await outputOf('lxc', 'profile', 'create', name);
      await outputOf('lxc', 'profile', 'set', name, 'user.note', note);
      acknowledged.set(name, note);
    }
  });
}

async function checkProfiles(): Promise<void> {
  const listing = await outputOf('lxc', 'profile', 'list', '--format', 'json');
  const profiles = JSON.parse(listing) as { name: string; config: Record<string, string> }[];
  const notes = new Map(profiles.map(({ name, config }) => [name, config['user.note']]));
  const dump = await outputOf('lxd', 'sql', 'global', '.dump');
  for (const [name, note] of acknowledged) {
    assert.equal(notes.get(name), note);
    assert.ok(dump.includes(`'${name}'`), `${name} is missing from the dump`);
  }
  assert.match(await outputOf('lxd', 'sql', 'global', 'SELECT * FROM pragma_integrity_check'), /\| ok +\|/);
}

async function writeAndStop(daemon: Child, prefix: string): Promise<void> {
  await Promise.all(startClients(prefix, PROFILES_PER_CLIENT));
  await checkProfiles();
  await outputOf('lxd', 'shutdown');
  assert.equal((await daemon.end()).code, 0);
}

async function killWhileWriting(daemon: Child, prefix: string): Promise<void> {
  const wanted = acknowledged.size + CLIENTS * PROFILES_PER_CLIENT;
  const clients = startClients(prefix, Infinity);
  await Promise.race([...clients, until(() => acknowledged.size >= wanted, 'the clients have written')]);
  process.kill(Number(NODE_STARTED.exec(daemon.stderr)![1]), 'SIGKILL');
  daemon.signal('SIGKILL');
  await Promise.allSettled(clients);
  await daemon.end();
}

for (const [index, round] of rounds.entries()) {
  console.error(`round ${index}: ${round}`);
  const daemon = await start(round);
  await checkProfiles();
  if (round === 'ours-killed') await killWhileWriting(daemon, `round${index}`);
  else await writeAndStop(daemon, `round${index}`);
}
