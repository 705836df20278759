/** Nodes behind the HTTPS servers of an application: one port for its own pages and for the database. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import https from 'node:https';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import tls from 'node:tls';
import { connect, type ByteStream } from '../../../src/client/index.ts';
import { silentLogger } from '../../../src/base/host/types.ts';
import { Node } from '../../../src/node/index.ts';
import { ROOT } from '../../support/paths.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';

const PEM = readFileSync(path.join(ROOT, 'test/fixtures/certificates/node.pem'), 'utf8');
const ROOT_PEM = readFileSync(path.join(ROOT, 'test/fixtures/certificates/root.pem'), 'utf8');
const CREDENTIALS = { cert: PEM, key: PEM, ca: ROOT_PEM };
const PROTOCOL = 'dqlite';

function dialAs(from: 'member' | 'client') {
  return (address: string, signal: AbortSignal): Promise<ByteStream> =>
    new Promise((resolve, reject) => {
      const headers = { Connection: 'Upgrade', Upgrade: PROTOCOL, From: from };
      const request = https.request(`https://${address}/internal/database`, { ...CREDENTIALS, headers, signal });
      request.once('upgrade', (_response, socket) => resolve(socket));
      request.once('response', response => reject(new Error(`HTTP ${response.statusCode}`)));
      request.once('error', reject);
      request.end();
    });
}

/** An application that serves a page and embeds a node. */
class Application {
  readonly server: https.Server;
  node: Node | undefined;

  private constructor() {
    this.server = https.createServer(CREDENTIALS, (_request, response) => response.end('a page'));
    this.server.on('upgrade', ({ headers }, socket, head) => {
      if (this.node === undefined) return socket.destroy();
      socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${PROTOCOL}\r\n\r\n`);
      return this.node.accept(socket, head, headers.from === 'member' ? 'member' : 'client');
    });
  }

  static async listen(scope: Scope): Promise<Application> {
    const application = new Application();
    await new Promise<void>(resolve => application.server.listen(0, '127.0.0.1', resolve));
    scope.after(async () => {
      await application.node?.close();
      application.server.close();
    });
    return application;
  }

  get address(): string {
    return `127.0.0.1:${(this.server.address() as AddressInfo).port}`;
  }
}

const PLACES = { 'in their own threads': true, 'in one thread': false };

for (const [place, thread] of Object.entries(PLACES)) {
  test(`three nodes ${place} join, replicate, transfer leadership and serve a client behind HTTPS servers`, t =>
    serveThree(t, thread));
}

async function serveThree(t: Scope, thread: boolean): Promise<void> {
  const applications = [await Application.listen(t), await Application.listen(t), await Application.listen(t)];
  const servers = applications.map(({ address }) => address);
  const folder = temporaryDirectory(t);
  for (const [position, application] of applications.entries()) {
    application.node = await Node.start({
      address: application.address,
      directory: path.join(folder, String(position)),
      latencyMs: 200,
      dial: dialAs('member'),
      thread,
      ...(position === 0 ? { id: 1n } : { join: servers }),
    });
  }
  const nodes = applications.map(({ node }) => node!);
  await until(() => nodes.every(({ role }) => role === 'voter'), 'three voters');
  const db = await connect({ servers, database: 'x.db', dial: dialAs('client') });
  t.after(() => db.close());
  await db.exec('CREATE TABLE t (bytes)');
  // Larger than one network write.
  await db.exec('INSERT INTO t VALUES (?)', [new Uint8Array(3_000_000).fill(7)]);
  assert.equal(await nodes.find(({ isLeader }) => isLeader)!.handover(), true);
  const row = await db.query<{ bytes: Uint8Array }>('SELECT bytes FROM t').first();
  assert.deepEqual(row!.bytes, new Uint8Array(3_000_000).fill(7));

  const page = await new Promise<number | undefined>((resolve, reject) => {
    https
      .get(`https://${servers[0]}/`, CREDENTIALS, response => resolve(response.resume().statusCode))
      .on('error', reject);
  });
  assert.equal(page, 200);
  await assert.rejects(connect({ servers, database: 'x.db', acquireTimeoutMs: 500 }), /no leader found/);
  await assert.rejects(
    connect({ servers, database: 'x.db', dial: dialAs('client'), secret: 'x' }),
    /dial cannot be combined with secret/,
  );
}

/** Requests a database connection as another node would. Returns the response status and the connection's TLS session. */
async function askForDatabase(
  address: string,
  options: tls.ConnectionOptions,
  to = '/internal/database',
): Promise<Refused> {
  const port = Number(address.split(':')[1]);
  const socket = tls.connect({ host: '127.0.0.1', port, ca: ROOT_PEM, ...options });
  let session: Buffer | undefined;
  socket.on('session', (newest: Buffer) => (session = newest));
  socket.on('error', () => {});
  socket.write(`GET ${to} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: dqlite\r\n\r\n`);
  let text = '';
  socket.on('data', (bytes: Buffer) => (text += String(bytes)));
  await within(once(socket, 'close'), 'the end of the connection');
  return { status: text.split('\r\n', 1)[0]!, session };
}

interface Refused {
  readonly status: string;
  readonly session: Buffer | undefined;
}

test("a node that shares an HTTPS server's port accepts only traffic from other nodes on it", async t => {
  const server = https.createServer(
    { ...CREDENTIALS, requestCert: true, rejectUnauthorized: false },
    (_request, response) => response.end('a page'),
  );
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
  t.after(() => void server.close());
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const reasons: string[] = [];
  const logger = {
    ...silentLogger,
    warn: (fields: object) => void reasons.push((fields as { reason: string }).reason),
  };
  const common = { address, directory: temporaryDirectory(t), server, logger };
  const misused = (options: object, pattern: RegExp) => assert.rejects(Node.start({ ...common, ...options }), pattern);
  await misused({}, /the "server" option requires "tls"/);
  await misused({ tls: CREDENTIALS, bind: '127.0.0.1:1' }, /the options "server" and "bind" are mutually exclusive/);
  const node = await Node.start({ ...common, id: 1n, tls: CREDENTIALS });
  t.after(() => node.close());

  const stranger = await askForDatabase(address, {});
  assert.equal(stranger.status, 'HTTP/1.1 403 Forbidden');
  assert.ok(stranger.session !== undefined, 'the server has issued a session');
  // Node.js reports this client as authorized.
  const again = await askForDatabase(address, { session: stranger.session });
  assert.equal(again.status, 'HTTP/1.1 403 Forbidden');
  const expired = readFileSync(path.join(ROOT, 'test/fixtures/certificates/expired.pem'), 'utf8');
  assert.equal((await askForDatabase(address, { cert: expired, key: expired })).status, 'HTTP/1.1 403 Forbidden');
  assert.match(reasons.join('\n'), /presented no certificate\n.*resumed a TLS session.*\n.*expired/);
  assert.equal((await askForDatabase(address, {}, '/chat')).status, '', 'no other upgrade is served');

  const second = https.createServer({ ...CREDENTIALS, requestCert: true, rejectUnauthorized: false });
  await new Promise<void>(resolve => second.listen(0, '127.0.0.1', resolve));
  t.after(() => void second.close());
  const other = await Node.start({
    address: `127.0.0.1:${(second.address() as AddressInfo).port}`,
    ...{ directory: temporaryDirectory(t), join: [address], server: second, tls: CREDENTIALS },
  });
  t.after(() => other.close());
  await until(() => other.role !== undefined && other.leader !== undefined, 'a second member', 60_000);
  const db = await other.connect('app.db');
  assert.deepEqual(await db.sql`SELECT 1 AS one`, [{ one: 1 }]);
  node.renew({ tls: CREDENTIALS });
  assert.throws(() => node.renew({ tls: { ...CREDENTIALS, cert: 'x' } }), /cannot be read|no certificate/);
});
