import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { LeapingClock } from '../../test/support/faults/host.ts';
import { until } from '../../test/support/wait.ts';
import {
  formatClientFile,
  createSecret,
  createClientHost,
  nodejsHost,
  parseSecretFile,
  type ConnectionHandlers,
  type Host,
  type Logger,
} from '../base/host/index.ts';
import { ConnectionSecurity } from './encryption.ts';

test('a node whose certificate expires soon warns once a day', () => {
  const lines: string[] = [];
  const keep = (fields: object, message: string): void => void lines.push(`${message} ${JSON.stringify(fields)}`);
  const logger: Logger = { debug() {}, info() {}, warn: keep, error: keep, fatal: keep };
  let nowMs = Date.parse('2020-12-01T00:00Z');
  let timer: (() => void) | undefined;
  const clock: Host['clock'] = {
    monotonicMs: () => nowMs,
    wallMs: () => nowMs,
    defer: setImmediate,
    setTimer: (delayMs, callback) => {
      timer = (): void => {
        nowMs += delayMs;
        callback();
      };
      return { cancel: () => (timer = undefined) };
    },
  };
  const cert = readFileSync(new URL('../../../test/fixtures/certificates/expired.pem', import.meta.url), 'utf8');
  const options = { address: '127.0.0.1:9001', directory: 'unused', tls: { cert, key: cert, ca: cert } };
  const encryption = new ConnectionSecurity(options, { ...nodejsHost(), clock }, logger);
  const linesOfDays = Array.from({ length: 33 }, () => {
    timer!();
    return lines.splice(0);
  });
  const soon = 'the certificate of this node expires soon: replace it {"expires":"2021-01-01T00:00:00.000Z"}';
  assert.deepEqual(linesOfDays.slice(0, 17).flat(), [], 'until 18 December');
  assert.deepEqual(linesOfDays.slice(17, 30), Array(13).fill([soon]));
  assert.match(linesOfDays[30]![0]!, /^the certificate of this node has expired: others refuse it/);
  encryption.close();
  assert.equal(timer, undefined);
});

test("a certificate that omits the node's own address is an error", () => {
  const errorsOf = (name: string, address: string): string[] => {
    const errors: string[] = [];
    const logger: Logger = {
      ...{ debug() {}, info() {}, warn() {}, fatal() {} },
      error: (_fields, message) => void errors.push(message),
    };
    const cert = readFileSync(new URL(`../../../test/fixtures/certificates/${name}.pem`, import.meta.url), 'utf8');
    const options = { address, directory: 'unused', tls: { cert, key: cert, ca: cert } };
    new ConnectionSecurity(options, nodejsHost(), logger).close();
    return errors.filter(message => message.includes('does not name'));
  };
  const message = 'the certificate of this node does not name its address: others refuse it';
  assert.deepEqual(errorsOf('expired', '10.0.0.7:9001'), [message]);
  assert.deepEqual(errorsOf('expired', 'db.example:9001'), [message]);
  assert.deepEqual(errorsOf('expired', '127.0.0.1:9001'), []);
  assert.deepEqual(errorsOf('node', '10.0.0.7:9001'), [], 'members with the same DNS name accept it');
});

test('plaintext connections are closed at the deadline that the operator configured', async t => {
  const plain = nodejsHost();
  const clock = new LeapingClock(plain.clock);
  const days = 24 * 3_600_000;
  const plainTextUntil = new Date(clock.wallMs() + 40 * days);
  const options = { address: '127.0.0.1:0', directory: 'unused', secret: createSecret(), plainTextUntil };
  const logged: unknown[] = [];
  const logger: Logger = { debug() {}, info: fields => logged.push(fields), warn() {}, error() {}, fatal() {} };
  const encryption = new ConnectionSecurity(options, { ...plain, clock }, logger);
  t.after(() => encryption.close());
  assert.deepEqual(logged, [{ until: plainTextUntil.toISOString() }]);
  const closed: string[] = [];
  const ignored: ConnectionHandlers = { received() {}, drained() {}, ended() {}, closed() {} };
  const noted = (name: string): ConnectionHandlers => ({ ...ignored, closed: () => void closed.push(name) });

  const { net } = encryption.host;
  const kinds: (string | undefined)[] = [];
  const listener = await net.listen('127.0.0.1:0', ({ kind }) => noted(`from ${kinds[kinds.push(kind) - 1]}`));
  // It drops connections that use another protocol, such as a TLS handshake.
  const old = await plain.net.listen('127.0.0.1:0', peer => ({ ...ignored, received: () => peer.destroy() }));
  t.after(() => Promise.all([listener.close(), old.close()]));
  const client = (await plain.net.connect(listener.address, 10_000))(ignored);
  client.send(Buffer.from('hello'));
  const secure = (await net.connect(listener.address, 10_000))(noted('to the new member'));
  (await net.connect(old.address, 10_000))(noted('to the old member'));
  await until(() => kinds.length === 2, 'both are accepted');

  clock.leap(39 * days);
  await new Promise(setImmediate);
  assert.deepEqual(closed, []);
  clock.leap(days);
  await until(() => closed.length === 2, 'the connections in plain text are closed');
  assert.deepEqual(closed.sort(), ['from undefined', 'to the old member']);
  secure.destroy();
});

test('a running node and client pick up a new secret when their secret files change', async t => {
  const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const [nodeFile, forClients] = ['node.secret', 'client.secret'].map(name => path.join(directory, name)) as [
    string,
    string,
  ];
  const replaceSecret = (): void => {
    writeFileSync(nodeFile, createSecret());
    writeFileSync(forClients, formatClientFile(parseSecretFile(readFileSync(nodeFile, 'utf8'), nodeFile)));
  };
  replaceSecret();
  const plain = nodejsHost();
  const clock = new LeapingClock(plain.clock);
  const lines: string[] = [];
  const keep = (_fields: object, message: string): void => void lines.push(message);
  const logger: Logger = { debug() {}, info: keep, warn: keep, error: keep, fatal: keep };
  const options = { address: '127.0.0.1:0', directory: 'unused', secretFile: nodeFile };
  const encryption = new ConnectionSecurity(options, { ...plain, clock }, logger);
  t.after(() => encryption.close());
  const ignored: ConnectionHandlers = { received() {}, drained() {}, ended() {}, closed() {} };
  const kinds: (string | undefined)[] = [];
  const listener = await encryption.host.net.listen('127.0.0.1:0', connection => {
    kinds.push(connection.kind);
    connection.destroy();
    return ignored;
  });
  t.after(() => listener.close());
  const client = createClientHost(plain, { secretFile: forClients });
  const meet = async (): Promise<void> => {
    const count = kinds.length;
    const connection = (await client.net.connect(listener.address, 10_000))(ignored);
    await until(() => kinds.length > count, 'the node accepts the connection');
    connection.destroy();
  };
  await meet();
  const { archiveSecrets } = encryption;
  replaceSecret();
  assert.deepEqual(encryption.archiveSecrets, archiveSecrets, 'a status request does not read the file');
  await encryption.reloadSecret();
  assert.notDeepEqual(encryption.archiveSecrets, archiveSecrets);
  await meet();
  assert.deepEqual(kinds, ['client', 'client']);
  assert.deepEqual(lines, ['the secret has changed: new connections use it']);
});

test('an empty secret file is rejected instead of disabling encryption', t => {
  const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const secretFile = path.join(directory, 'cluster.secret');
  writeFileSync(secretFile, '');
  assert.throws(() => createClientHost(nodejsHost(), { secretFile }), { code: 'CONFIGURATION' });
  const silent: Logger = { debug() {}, info() {}, warn() {}, error() {}, fatal() {} };
  const options = { address: '127.0.0.1:0', directory, secretFile };
  assert.throws(() => new ConnectionSecurity(options, nodejsHost(), silent), { code: 'CONFIGURATION' });
});
