/** Two names of five get no answer from the name server. The test reruns itself in namespaces, to replace the system's resolver. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { writeFileSync } from 'node:fs';
import { test, type TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createSecret } from '../../src/base/host/index.ts';
import type { ClusterStatus } from '../../src/client/cluster/index.ts';
import { namespacesMissing, unshareArguments } from '../chaos/namespaces.ts';
import { Child, run } from '../support/child.ts';
import { MAIN } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

/** A silent lookup takes 150 s, so anything that waits for one misses its deadline. */
const SYSTEM_FILES = {
  'resolv.conf': 'nameserver 127.0.0.1\nsearch db.test\noptions timeout:30 attempts:5\n',
  'nsswitch.conf': 'hosts: files dns\n',
  hosts: '127.0.0.1 localhost\n127.0.0.5 n5\n',
};
const IDS = [1, 2, 3, 4, 5];

/** Resolves `nID.db.test` to 127.0.0.X, where X is the map's value. Ignores all other queries. */
function serveNames(t: TestContext, hosts: ReadonlyMap<number, number>): void {
  const socket = createSocket('udp4', (query, { port, address }) => {
    const question = query.subarray(12, query.indexOf(0, 12) + 5);
    const host = hosts.get(Number(/n(\d).db.test/i.exec(question.toString('latin1'))?.[1]));
    if (host === undefined) return;
    const isTypeA = question.readUInt16BE(question.length - 4) === 1;
    const header = [...query.subarray(0, 2), 0x85, 0x80, 0, 1, 0, Number(isTypeA), 0, 0, 0, 0];
    const answer = isTypeA ? [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, host] : [];
    socket.send(Buffer.from([...header, ...question, ...answer]), port, address);
  });
  socket.bind(53, '127.0.0.1');
  t.after(() => socket.close());
}

async function scenario(t: TestContext): Promise<void> {
  assert.equal(process.pid, 1, 'this must run in its own namespaces');
  const directory = temporaryDirectory(t);
  execFileSync('ip', ['link', 'set', 'lo', 'up']);
  for (const [name, text] of Object.entries(SYSTEM_FILES)) {
    writeFileSync(`${directory}/${name}`, text);
    execFileSync('mount', ['--bind', `${directory}/${name}`, `/etc/${name}`]);
  }
  const hosts = new Map([1, 2, 3, 4].map(id => [id, id]));
  serveNames(t, hosts);
  writeFileSync(`${directory}/secret`, createSecret(), { mode: 0o600 });
  const secret = `--secret-file=${directory}/secret`;
  const servers = IDS.map(id => `n${id}:9001`).join();
  const cli = (command: string, ...args: string[]) => run(t, process.execPath, [MAIN, command, secret, ...args]);
  const status = async () => JSON.parse((await cli('status', '-s', servers, '--json')).stdout) as ClusterStatus;
  const start = async (id: number) => {
    const place = [`--address=n${id}:9001`, `--bind=127.0.0.${hosts.get(id) ?? id}:9001`, `--dir=${directory}/${id}`];
    const child = new Child(t, process.execPath, [MAIN, 'serve', secret, `--join=${servers}`, '--voters=5', ...place]);
    await child.line(/^ready/);
    return child;
  };
  const nodes = await Promise.all(IDS.map(start));
  await cli('bootstrap', '-s', 'n1:9001');
  await until(async () => (await status()).members.filter(({ role }) => role === 'voter').length === 5, 'five voters');
  assert.equal((await cli('sql', '-s', servers, 'app', 'CREATE TABLE t (a)')).code, 0);

  hosts.delete(1);
  hosts.delete(2);
  for (const node of nodes.slice(0, 3)) node.signal('SIGKILL');
  await nodes[2]!.end();
  // The quorum needs this node, which has a new address and remembers none of the others.
  hosts.set(3, 33);
  await start(3);
  await until(async () => (await status()).canWrite, 'a leader');
  const { code, stderr } = await cli('sql', '-s', servers, 'app', 'INSERT INTO t VALUES (1)');
  assert.equal(code, 0, stderr);
}

if (process.argv[2] === 'inside') test('scenario', scenario);
else {
  test('two silent names of five delay neither nodes nor commands', { skip: namespacesMissing() }, async t => {
    const args = [...unshareArguments(), process.execPath, fileURLToPath(import.meta.url), 'inside'];
    const child = new Child(t, 'unshare', args, { env: { ...process.env, NODE_TEST_CONTEXT: undefined } });
    assert.equal((await child.end(180_000)).code, 0, child.stdout + child.stderr);
  });
}
