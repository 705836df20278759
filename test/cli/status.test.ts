/** `dqlite-node status` of a cluster that loses one node after the other: `status.txt`. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ClusterStatus } from '../../src/node/index.ts';
import { ServedCluster } from '../support/cluster/cluster.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { playTranscript } from '../support/cli/transcript.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 60_000;

/** Normalizes what varies between runs. Strings keep their lengths where column widths depend on them. */
function withoutChance(text: string, addresses: readonly string[]): string {
  const named = addresses.reduce((result, address, i) => result.replaceAll(address, `127.0.0.1:0000${i + 1}`), text);
  return named
    .replaceAll(/\b[0-9a-f]{32}\b/g, '<identity>')
    .replaceAll(/\b\d+(\.\d+)?[sm]\b/g, '<time>')
    .replaceAll(/\bterm \d+/g, 'term <n>');
}

test('status reflects killed and stopped nodes in its text and exit code', async t => {
  const cluster = await ServedCluster.start(t, 3);
  const db = await cluster.client('x.db');
  await db.exec('CREATE TABLE t (v)');
  if ((await cluster.leader()).id !== 1n) await cluster.admin.transfer(1n);
  const commandLine = new CommandLine(t);
  const child = (name: string) => cluster.members[Number(name) - 1]!.server.child;
  const actions: Readonly<Record<string, (name: string) => unknown>> = {
    look: () => {},
    kill: async name => {
      await cluster.members[Number(name) - 1]!.server.kill();
      await child('1').line(/msg="a member is gone"/, DEADLINE_MS);
    },
    write: () => db.exec('INSERT INTO t VALUES (1)'),
    stop: name => child(name).signal('SIGSTOP'),
  };
  await playTranscript('test/cli/status.txt', async ([action = '', awaited = '']) => {
    const [verb = '', name = ''] = action.split(' ');
    await actions[verb]!(name);
    let shown = '';
    await until(
      async () => {
        const { code, stdout, stderr } = await commandLine.run(['status', '-s', cluster.servers.join(',')]);
        shown = `exit ${code}\n${withoutChance(stdout, cluster.servers)}${stderr}`;
        return shown.includes(awaited);
      },
      `"${awaited}" after "${action}"`,
      DEADLINE_MS,
    ).catch((error: unknown) => assert.fail(`${String(error)}\n${shown}`));
    return shown;
  });
  const { code, stdout } = await commandLine.run(['status', '--json', '-s', cluster.servers[0]!]);
  const { isHealthy, members } = JSON.parse(stdout) as ClusterStatus;
  assert.deepEqual([code, isHealthy, members.length, String(members[0]?.id)], [1, false, 3, '1']);
});
