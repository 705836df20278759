/** Servers found by DNS: SRV records, as Kubernetes has them for a headless service, and names with several addresses. */

import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import dns from 'node:dns';
import { test } from 'node:test';
import { administer, connect, type Server } from '../../../src/client/index.ts';
import { nodejsHost } from '../../../src/base/host/index.ts';
import { Node } from '../../../src/node/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';
import { LATENCY_MS } from '../../support/cluster/timing.ts';

const DEADLINE_MS = 60_000;
const SERVICE = '_dqlite._tcp.db.default.svc.cluster.local';
const SRV = 33;

const uint16 = (value: number): Buffer => Buffer.from([value >> 8, value & 0xff]);

function encodeName(name: string): Buffer {
  const labels = name.split('.').map(label => Buffer.concat([Buffer.from([label.length]), Buffer.from(label)]));
  return Buffer.concat([...labels, Buffer.from([0])]);
}

/** Resolves this process's DNS queries for `SERVICE` to these servers, and reports all other names as nonexistent. */
async function serveNames(scope: Scope, servers: readonly string[]): Promise<void> {
  const socket = createSocket('udp4');
  socket.on('message', (query, from) => {
    const question = query.subarray(12, query.indexOf(0, 12) + 5);
    const isKnown = question.equals(Buffer.concat([encodeName(SERVICE), uint16(SRV), uint16(1)]));
    const answers = (isKnown ? servers : []).map(server => {
      const [host, port] = server.split(':');
      const data = Buffer.concat([uint16(0), uint16(0), uint16(Number(port)), encodeName(host!)]);
      // The name is a pointer to offset 12, and the TTL is 0 s.
      return Buffer.concat([
        Buffer.from([0xc0, 12]),
        uint16(SRV),
        uint16(1),
        uint16(0),
        uint16(0),
        uint16(data.length),
        data,
      ]);
    });
    const flags = uint16(isKnown ? 0x8180 : 0x8183);
    const counts = [uint16(1), uint16(answers.length), uint16(0), uint16(0)];
    socket.send(Buffer.concat([query.subarray(0, 2), flags, ...counts, question, ...answers]), from.port, from.address);
  });
  await new Promise<void>(resolve => socket.bind(0, '127.0.0.1', resolve));
  const before = dns.getServers();
  dns.setServers([`127.0.0.1:${socket.address().port}`]);
  scope.after(() => {
    dns.setServers(before);
    socket.close();
  });
}

const isVoter = ({ role }: Server): boolean => role === 'voter';

test('nodes and clients discover the cluster through an SRV record', async t => {
  const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  await serveNames(t, addresses);
  const nodes: Node[] = [];
  t.after(async () => {
    for (const node of nodes) await node.close();
  });
  for (const address of addresses) {
    const place = { address, directory: temporaryDirectory(t), thread: false, latencyMs: LATENCY_MS };
    nodes.push(await Node.start({ ...place, join: [SERVICE] }));
  }
  const db = await nodes[1]!.connect('app.db', { acquireTimeoutMs: DEADLINE_MS });
  await assert.rejects(db.cluster.bootstrap(), /DNS may not list all of them yet/);
  const byHand = administer({ servers: [addresses[0]!], acquireTimeoutMs: DEADLINE_MS });
  assert.equal(await byHand.bootstrap(), true);
  const cluster = administer({ servers: [SERVICE], acquireTimeoutMs: DEADLINE_MS });
  await until(async () => (await cluster.servers()).filter(isVoter).length === 3, 'three voters', DEADLINE_MS);
  assert.equal(await db.cluster.bootstrap(), false);
  await db.exec('CREATE TABLE t (a)');
  const far = await connect({ servers: [SERVICE], database: 'app.db' });
  assert.deepEqual(await far.sql`SELECT * FROM t`, []);
  await far.close();
  await until(async () => (await nodes[2]!.status()).isHealthy, 'a healthy cluster', DEADLINE_MS);
  assert.deepEqual((await nodes[2]!.status()).others, []);

  await assert.rejects(
    connect({ servers: ['_other._tcp.db'], database: 'app.db', acquireTimeoutMs: 2000 }),
    /_other\._tcp\.db/,
  );
});

test('a node does not bootstrap through a shared name that lists no other node', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  await serveNames(t, [address]);
  await using node = await Node.start({
    address,
    directory: temporaryDirectory(t),
    thread: false,
    join: [SERVICE],
    stderrLevel: 'silent',
  });
  await assert.rejects(
    administer({ servers: [address], acquireTimeoutMs: 1000 }).bootstrap(),
    /leads only to this node/,
  );
  assert.equal(node.role, undefined);
});

test('server discovery resolves a host name to its addresses and leaves literal addresses unchanged', async t => {
  const { serversAt } = nodejsHost();
  for (const itself of ['127.0.0.1:9001', '[::1]:9001', 'localhost:9001', '@name']) {
    assert.equal(serversAt(itself), undefined, itself);
  }
  t.mock.method(dns.promises.Resolver.prototype, 'resolve4', async () => []);
  let all = [
    { address: 'fd00::2', family: 6 },
    { address: '10.0.0.2', family: 4 },
    { address: '10.0.0.1', family: 4 },
  ];
  t.mock.method(dns, 'lookup', (_name: string, _options: object, done: (error: unknown, found: unknown) => void) =>
    done(all.length === 0 ? Object.assign(new Error('not found'), { code: 'ENOTFOUND' }) : null, all),
  );
  assert.deepEqual(await serversAt('db:9001'), ['db:9001', '10.0.0.1:9001', '10.0.0.2:9001']);
  all.pop();
  assert.deepEqual(await serversAt('db:9001'), ['db:9001'], 'a machine with an address of each family');
  all[1]!.family = 6;
  assert.deepEqual((await serversAt('db:9001'))!.length, 3);
  all = [];
  assert.deepEqual(await serversAt('db:9001'), ['db:9001']);
});
