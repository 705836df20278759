/** Which connections are accepted over TLS, and the errors that both sides get otherwise. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import net from 'node:net';
import { after, test } from 'node:test';
import tls from 'node:tls';
import { fileURLToPath } from 'node:url';
import { DqliteError } from '../../lib/errors.ts';
import { NodejsNet } from '../nodejs-net.ts';
import type { Connection, ConnectionHandlers, Credentials, Listener, Protection } from '../types.ts';
import { createSelfSigned } from './certificate.ts';
import { credentialsOf } from './protection.ts';
import { formatClientFile, createSecret, parseSecretFile } from './secret.ts';
import { TlsNet } from './tls-net.ts';

const IGNORE: ConnectionHandlers = { received() {}, drained() {}, ended() {}, closed() {} };

/** A server that records the connections that it accepts and rejects. */
class Server {
  readonly net: TlsNet;
  readonly accepted: Connection[] = [];
  readonly refused: string[] = [];
  received = '';
  /** The hint from the last client that rejected the server. */
  hint: string | undefined = undefined;
  listener!: Listener;
  readonly #watchers: (() => void)[] = [];

  constructor(credentials: Credentials) {
    const onHandshakeFailed = (peer: string, reason: string): void => {
      this.refused.push(`${peer} ${reason}`);
      this.#happened();
    };
    this.net = new TlsNet({ credentials, onHandshakeFailed, allowsPlainText: () => false });
  }

  static async start(protection: Protection): Promise<Server> {
    const server = new Server(credentialsOf(protection)!);
    server.listener = await server.net.listen('127.0.0.1:0', connection => {
      server.accepted.push(connection);
      server.#happened();
      const received = (bytes: Uint8Array): void => {
        server.received += Buffer.from(bytes).toString();
        server.#happened();
      };
      return { ...IGNORE, received };
    });
    after(async () => {
      await server.listener.close();
      for (const connection of server.accepted) connection.destroy();
    });
    return server;
  }

  get port(): number {
    return Number(this.listener.address.split(':')[1]);
  }

  /** Connects. Returns how the server sees the client, or why the client does not accept the server. */
  async meets(protection: Protection, address = this.listener.address): Promise<string> {
    const credentials = credentialsOf(protection)!;
    const client = new TlsNet({ credentials, onHandshakeFailed() {}, allowsPlainText: () => false });
    const before = this.accepted.length;
    try {
      const attach = await client.connect(address, 10_000);
      const connection = attach(IGNORE);
      await this.until(() => this.accepted.length > before);
      connection.destroy();
      const { kind, defect } = this.accepted.at(-1)!;
      return kind ?? defect ?? 'anybody';
    } catch (error) {
      assert.ok(error instanceof DqliteError, String(error));
      this.hint = error.hint;
      return error.message.replace(address, 'the server');
    }
  }

  until(isSo: () => boolean): Promise<void> {
    return new Promise(resolve => {
      const look = (): void => void (isSo() && resolve());
      this.#watchers.push(look);
      look();
    });
  }

  #happened(): void {
    for (const look of this.#watchers) look();
  }
}

function pem(name: string): string {
  const folder = new URL('../../../../../test/fixtures/certificates/', import.meta.url);
  return readFileSync(fileURLToPath(new URL(`${name}.pem`, folder)), 'utf8');
}

/** Returns options that present the named certificate and trust all certificates signed by `ca`. */
function certified(name: string, ca = 'root', memberCa?: string): Protection {
  const files = { cert: pem(name), key: pem(name), ca: pem(ca) };
  return { tls: { ...files, memberCa: memberCa === undefined ? undefined : pem(memberCa) } };
}

function oneForAll(seed: number): Protection {
  const pair = createSelfSigned(new Uint8Array(32).fill(seed), 'cluster.example');
  return { tls: { ...pair, ca: pair.cert } };
}

test('with custom certificates, TLS verifies chains and host names and distinguishes members from clients', async () => {
  const server = await Server.start(certified('node', 'root', 'members'));
  assert.equal(await server.meets(certified('node')), 'member');
  assert.equal(await server.meets(certified('client')), 'client');
  assert.equal(
    await server.meets(certified('client', 'members')),
    'client',
    'an authority that another one has signed',
  );
  assert.match(
    await server.meets(certified('client', 'clients')),
    /the server: its certificate was issued by an untrusted CA/,
  );
  assert.match(server.hint!, /add the server's CA certificate to --tls-ca/);
  assert.match(await server.meets(certified('client', 'root', 'clients')), /it presented a client certificate/);
  assert.equal(
    await (await Server.start(certified('node'))).meets(certified('client')),
    'unverified',
    'without --tls-member-ca',
  );

  const elsewhere = await Server.start(certified('elsewhere'));
  assert.match(await elsewhere.meets(certified('client')), /does not match certificate's altnames/);
  assert.match(elsewhere.hint!, /connect to an address listed in the server's certificate/);
  assert.equal(await elsewhere.meets(certified('elsewhere')), 'unverified', 'the first name of its own certificate');
});

test('all members can share one certificate, as in go-dqlite', async () => {
  const server = await Server.start(oneForAll(1));
  assert.equal(await server.meets(oneForAll(1)), 'unverified');
  assert.match(await server.meets(oneForAll(2)), /the server: its certificate was issued by an untrusted CA/);
});

test('both sides reject expired and untrusted certificates with a clear message', async () => {
  const server = await Server.start(certified('node'));
  assert.equal(await server.meets(certified('expired')), 'its certificate has expired');
  const foreign = createSelfSigned(new Uint8Array(32), 'node.example');
  const stranger = { tls: { ...foreign, ca: pem('root') } };
  assert.match(await server.meets(stranger), /^its certificate was issued by an untrusted CA/);
  const expired = await Server.start(certified('expired'));
  assert.match(await expired.meets(certified('client')), /the server: its certificate has expired/);
});

test('a client without a certificate is unauthenticated, even if it resumes an earlier TLS session', async () => {
  const secret = createSecret();
  const server = await Server.start({ secret });
  const [pair] = parseSecretFile(secret, 'the test').client;
  let session: Buffer | undefined;
  const connect = async (options: tls.ConnectionOptions): Promise<string | undefined> => {
    const before = server.accepted.length;
    const socket = tls.connect({ port: server.port, host: '127.0.0.1', rejectUnauthorized: false, ...options });
    const given = new Promise<Buffer>(resolve => socket.once('session', resolve));
    await server.until(() => server.accepted.length > before);
    session ??= await given;
    const { kind, defect } = server.accepted.at(-1)!;
    const isOver = new Promise(resolve => socket.once('close', resolve));
    server.accepted.at(-1)!.end();
    socket.resume().end();
    await isOver;
    return kind ?? defect;
  };
  assert.equal(await connect({ ...pair }), 'client');
  assert.equal(await connect({ session }), 'it presented no certificate');
});

test('idle unauthenticated connections do not block new clients or displace established connections', async t => {
  const secret = createSecret();
  const server = await Server.start({ secret });
  const forClients = formatClientFile(parseSecretFile(secret, 'the test'));
  const client = new TlsNet({
    credentials: credentialsOf({ secret: forClients })!,
    onHandshakeFailed() {},
    allowsPlainText: () => false,
  });
  let lost = 0;
  const closed = (): void => void lost++;
  const secure = (await client.connect(server.listener.address, 10_000))({ ...IGNORE, closed });
  const strangers: net.Socket[] = [];
  t.after(() => {
    secure.destroy();
    for (const socket of strangers) socket.destroy();
  });
  let dropped = 0;
  for (let i = 0; i < 300; i++) {
    const socket = net.connect({ port: server.port, host: '127.0.0.1' });
    strangers.push(socket);
    socket.on('error', () => {}).on('close', () => dropped++);
    await new Promise(resolve => socket.once('connect', resolve));
    // Half of them begin a handshake that they never finish.
    if (i % 2 === 0) socket.write(Buffer.from([0x16, 3, 1, 2]));
  }
  assert.equal(await server.meets({ secret: forClients }), 'client');
  while (dropped < 300 - 256) await new Promise(setImmediate);
  assert.equal(lost, 0);
  assert.match(server.refused[0]!, /^127\.0\.0\.1:\d+ it closed the connection during the TLS handshake$/);
});

test('a listening server can switch to a new secret, but not to a client secret', async () => {
  const [first, second] = [createSecret(), createSecret()];
  const server = await Server.start({ secret: first });
  const forClients = formatClientFile(parseSecretFile(second, 'the test'));
  assert.throws(
    () => server.net.renew(credentialsOf({ secret: forClients })!),
    /this is a client secret, not the cluster secret/,
  );
  assert.equal(await server.meets({ secret: first }), 'member');
  server.net.renew(credentialsOf({ secret: second })!);
  assert.equal(await server.meets({ secret: forClients }), 'client');
  assert.match(await server.meets({ secret: first }), /belongs to a different secret/);
});

test('a server detects that a client has a different secret, even if the client rejects the server first', async () => {
  const server = await Server.start({ secret: createSecret() });
  assert.match(await server.meets({ secret: createSecret() }), /belongs to a different secret/);
  await server.until(() => server.accepted.length + server.refused.length > 0);
  assert.deepEqual([server.accepted[0]?.defect, server.refused], ['its certificate belongs to a different secret', []]);
});

test('a TLS connection fails if the server responds in plain text or not at all', async t => {
  const greeter = net.createServer(socket => socket.on('error', () => {}).end('220 hello\r\n'));
  await new Promise<void>(resolve => greeter.listen(0, '127.0.0.1', resolve));
  t.after(() => greeter.close());
  const silent = await new NodejsNet().listen('127.0.0.1:0', connection => {
    connection.destroy();
    return IGNORE;
  });
  t.after(() => silent.close());
  const server = await Server.start({ secret: createSecret() });
  const { port } = greeter.address() as net.AddressInfo;
  for (const address of [`127.0.0.1:${port}`, silent.address]) {
    assert.match(
      await server.meets({ secret: createSecret() }, address),
      /the server: it does not use TLS, or it closed/,
    );
  }
});

test('small writes queued behind a pending write are copied, so the sender can reuse its buffer', async () => {
  const secret = createSecret();
  const server = await Server.start({ secret });
  const client = new TlsNet({
    credentials: credentialsOf({ secret })!,
    onHandshakeFailed() {},
    allowsPlainText: () => false,
  });
  const connection = (await client.connect(server.listener.address, 10_000))(IGNORE);
  const memory = Buffer.from('one ');
  for (const text of ['one ', 'two ', 'six ']) {
    memory.write(text);
    assert.equal(connection.send(memory), true);
    client.flush();
    assert.ok(connection.pendingBytes > 0, 'TLS finishes a write later');
  }
  memory.fill(0);
  await server.until(() => server.received.length === 12);
  assert.equal(server.received, 'one two six ');
  connection.destroy();
});
