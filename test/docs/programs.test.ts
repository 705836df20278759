/** The programs with embedded nodes in the guide and the reference work as printed. */

import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import tls from 'node:tls';
import { administer, connect, type Server } from '../../src/client/index.ts';
import { createSelfSigned } from '../../src/base/host/tls/certificate.ts';
import { createSecret } from '../../src/base/host/index.ts';
import type { KeyPair } from '../../src/base/host/types.ts';
import { Node } from '../../src/node/index.ts';
import { Child } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 60_000;
const END_OF_HEAD = '\r\n\r\n';

/** GUIDES is the directory of the last release, whose programs are run then (test/stress/compatibility-programs.test.ts). */
const GUIDES = process.env['GUIDES'] ?? ROOT;
const programs = ['guides/embedding.md', 'reference/embed.md', 'reference/custom-transports.md']
  .flatMap(name => blocksOf(`docs/${name}`, GUIDES))
  .filter(({ language }) => language === 'js');

/** Writes a program from a document to a file, with some strings replaced. */
function program(t: TestContext, name: string, replacements: Readonly<Record<string, string>> = {}): string {
  let text = programs.find(block => block.text.startsWith(`// ${name}\n`))?.text;
  assert.ok(text !== undefined, name);
  for (const [from, to] of Object.entries(replacements)) {
    assert.ok(text.includes(from), from);
    text = text.replace(from, () => to);
  }
  // Inside `dist`, so that the package name resolves to this package. The compatibility test may run this file at the same time.
  const folder = mkdtempSync(path.join(ROOT, 'dist/programs-'));
  const file = path.join(folder, name);
  writeFileSync(file, text);
  t.after(() => rmSync(folder, { recursive: true }));
  return file;
}

test('the example with two members behind their own HTTPS servers works', async t => {
  const folders = [temporaryDirectory(t), temporaryDirectory(t)];
  const addresses = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const file = program(t, 'member.mjs', {});
  const pem = (name: string): string => readFileSync(path.join(ROOT, `test/fixtures/certificates/${name}.pem`), 'utf8');
  const members = folders.map((cwd, position) => {
    for (const name of ['node.crt', 'node.key']) writeFileSync(path.join(cwd, name), pem('node'));
    writeFileSync(path.join(cwd, 'ca.crt'), pem('root'));
    const env = { ...process.env, NODE_ADDRESS: addresses[position]!, JOIN: addresses.join() };
    return new Child(t, process.execPath, [file], { cwd, env });
  });
  for (const member of members) await member.line(/^\{ answer: 'it works' \}$/, DEADLINE_MS);
});

const withJoinList = (addresses: readonly string[]): Record<string, string> => ({
  "'10.0.0.1:9001', '10.0.0.2:9001', '10.0.0.3:9001'": addresses.map(to => `'${to}'`).join(', '),
});

test('the example that starts a node itself works', async t => {
  const cwd = temporaryDirectory(t);
  writeFileSync(path.join(cwd, 'cluster.secret'), createSecret(), { mode: 0o600 });
  const address = `127.0.0.1:${await freePort()}`;
  const file = program(t, 'node.mjs', withJoinList([address]));
  await new Child(t, process.execPath, [file], { cwd, env: { ...process.env, NODE_ADDRESS: address } }).line(
    /it works/,
    DEADLINE_MS,
  );
});

const isVoter = ({ role }: Server): boolean => role === 'voter';

test('the example service with three embedded nodes bootstraps and survives a rolling restart', async t => {
  const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  const ports = [await freePort(), await freePort(), await freePort()];
  const file = program(t, 'service.mjs', { 'server.listen(8080);': 'server.listen(process.env.PORT);' });
  mkdirSync(path.join(path.dirname(file), 'migrations'));
  writeFileSync(path.join(path.dirname(file), 'migrations/1_visit.sql'), 'CREATE TABLE visit (path TEXT)');
  const secret = createSecret();
  const start = (position: number, cwd: string): Child =>
    new Child(t, process.execPath, [file], {
      cwd,
      env: {
        ...process.env,
        DQLITE_ADDRESS: addresses[position]!,
        DQLITE_JOIN: addresses.join(),
        DQLITE_DIRECTORY: path.join(cwd, 'data'),
        DQLITE_SECRET_FILE: 'cluster.secret',
        PORT: String(ports[position]),
      },
    });
  const folders = addresses.map(() => temporaryDirectory(t));
  for (const folder of folders) writeFileSync(path.join(folder, 'cluster.secret'), secret);
  const children = folders.map((folder, position) => start(position, folder));
  let visits = 0;
  const visit = async (position: number): Promise<void> => {
    let answer: Response | undefined;
    const asked = async (): Promise<boolean> => {
      answer = await fetch(`http://127.0.0.1:${ports[position]}/`).catch(() => undefined);
      return answer !== undefined;
    };
    await until(asked, `instance ${position} answers`, DEADLINE_MS);
    assert.deepEqual([answer!.status, await answer!.json()], [200, { visits: ++visits }]);
  };
  const cluster = administer({ servers: addresses, secret, acquireTimeoutMs: DEADLINE_MS });
  for (const [position, folder] of folders.entries()) {
    await visit(position);
    await until(async () => (await cluster.servers()).filter(isVoter).length === 3, 'three voters', DEADLINE_MS);
    children[position]!.signal('SIGTERM');
    const end = await children[position]!.end(DEADLINE_MS);
    // The node logs warnings to stderr by default, for example while another member restarts.
    const errors = children[position]!.stderr.replaceAll(/^time=\S+ level=warn name=dqlite-node .*\n/gm, '');
    assert.deepEqual([end, errors], [{ code: 0, signal: null }, '']);
    await visit((position + 1) % 3);
    children[position] = start(position, folder);
    await visit(position);
  }
});

/**
 * Emulates the API of an LXD cluster member. `/internal/database` requires a member's certificate and the protocol version. GET
 * returns the leader, and POST upgrades to a database connection.
 */
async function serveAsLxd(t: Scope, cluster: KeyPair, member: KeyPair, database: () => string): Promise<string> {
  const server = tls.createServer({ ...cluster, requestCert: true, rejectUnauthorized: false }, stream => {
    stream.on('error', () => {});
    stream.once('data', (bytes: Buffer) => {
      const end = bytes.indexOf(END_OF_HEAD);
      const [request = '', ...lines] = bytes.toString('latin1', 0, end).split('\r\n');
      const headers = new Map(lines.map(line => line.toLowerCase().split(': ') as [string, string]));
      const refuse = (status: string): void => void stream.end(`HTTP/1.1 ${status}\r\nContent-Length: 0${END_OF_HEAD}`);
      const shown = stream.getPeerX509Certificate()?.toString();
      if (shown?.trim() !== member.cert.trim()) return refuse('403 Forbidden');
      if (headers.get('x-dqlite-version') !== '1') return refuse('426 Upgrade Required');
      if (!request.startsWith('POST /internal/database ')) return refuse('404 Not Found');
      if (headers.get('upgrade') !== 'dqlite') return refuse('400 Bad Request');
      stream.write(`HTTP/1.1 101 Switching Protocols\r\nUpgrade: dqlite${END_OF_HEAD}`);
      const [host, port] = database().split(':');
      const local = net.connect(Number(port), host);
      local.on('error', () => stream.destroy());
      local.write(bytes.subarray(end + END_OF_HEAD.length));
      return void stream.pipe(local).pipe(stream);
    });
  });
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
  t.after(() => void server.close());
  return `127.0.0.1:${(server.address() as net.AddressInfo).port}`;
}

test('the LXD example reads the database of a running LXD', async t => {
  const cluster = createSelfSigned(new Uint8Array(32).fill(1), 'lxd-cluster');
  const member = createSelfSigned(new Uint8Array(32).fill(2), 'lxd-member');
  const state = temporaryDirectory(t);
  writeFileSync(path.join(state, 'server.crt'), member.cert);
  writeFileSync(path.join(state, 'server.key'), member.key);
  writeFileSync(path.join(state, 'cluster.crt'), cluster.cert);

  let node: Node | undefined = undefined;
  const address = await serveAsLxd(t, cluster, member, () => node!.boundAddress);
  node = await Node.start({ id: 1n, address, bind: '127.0.0.1:0', directory: path.join(state, 'global') });
  t.after(() => node.close());
  const db = await connect({ servers: [node.boundAddress], database: 'db.bin' });
  await db.exec("CREATE TABLE nodes (name TEXT, address TEXT); INSERT INTO nodes VALUES ('one', '10.0.0.1:8443')");
  await db.close();

  const servers = "'10.0.0.1:8443', '10.0.0.2:8443', '10.0.0.3:8443'";
  const file = program(t, 'lxd.mjs', { '/var/snap/lxd/common/lxd': state, [servers]: `'${address}'` });
  const child = new Child(t, process.execPath, [file]);
  const { code } = await child.end(DEADLINE_MS);
  assert.equal(code, 0, child.stderr);
  assert.equal(child.stdout, "[ { name: 'one', address: '10.0.0.1:8443' } ]\n");
});
