/**
 * Every form of the health probes, and what /caught-up reports on real clusters: across a bootstrap, a full restart, an
 * empty directory, spares, partitions and a leader of the last release.
 *
 * `src/node/report/catch-up.test.ts` covers lag and pending promotions.
 */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import http from 'node:http';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { nodejsHost } from '../../../src/base/host/node.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { lastReleaseDirectory, mainOf } from '../../support/builds/last-release.ts';
import { Child } from '../../support/child.ts';
import { CuttableNet, TestCluster } from '../../support/cluster/cluster.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { LATENCY_MS, SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { ask, execute, httpNode, results } from '../../support/http/http.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 60_000;
const TOKEN = 'a-token-0123456789';
const HTTP = { address: '127.0.0.1:0' };
const FORMS = ['/health', '/ready', '/caught-up'].flatMap(probe =>
  ['GET', 'HEAD', 'OPTIONS'].flatMap(method => [probe, `${probe}?a=/b`].map(url => ({ method, url }))),
);

const probe = (node: Node): ReturnType<typeof ask> => ask(node.httpAddress!, '/caught-up');
const untilPasses = (node: Node): Promise<void> =>
  until(async () => (await probe(node)).status === 200, 'the probe passes', DEADLINE_MS);
const untilFails = (node: Node, reason: RegExp): Promise<void> =>
  until(
    async () => {
      const { status, text } = await probe(node);
      return status === 503 && reason.test(text);
    },
    `the probe fails with ${reason}`,
    DEADLINE_MS,
  );

/** A node that starts like a pod of the manifest: with a join list, and without an id. */
class Pod {
  readonly address: string;
  readonly directory: string;
  readonly net: CuttableNet = new CuttableNet(nodejsHost().net);
  node!: Node;

  constructor(t: TestContext, address: string) {
    t.after(() => this.node?.close());
    this.address = address;
    this.directory = path.join(temporaryDirectory(t), 'data');
  }

  async start(join: readonly string[], options: Partial<NodeOptions> = {}): Promise<void> {
    const { address, directory, net } = this;
    const host = { ...nodejsHost(), net };
    this.node = await Node.start({ address, directory, host, join, latencyMs: LATENCY_MS, http: HTTP, ...options });
  }
}

const newAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

test('every form of a probe passes without a token, on the leader and on a follower', async t => {
  const cluster = await TestCluster.start(t, 2, { http: { ...HTTP, tokens: [TOKEN] }, latencyMs: 100 });
  for (const { node } of cluster.members) {
    await untilPasses(node);
    for (const { method, url } of FORMS) {
      const headers = { host: '10.0.0.1', origin: 'https://example.com' };
      assert.equal((await ask(node.httpAddress!, url, { method, headers })).status, 200, `${method} ${url}`);
    }
  }
});

test('paths that resemble a probe require a token', async t => {
  const address = await httpNode(t, [TOKEN]);
  for (const url of ['/ready/file', '/caught-up/file?', '/ready/../metrics', '/status?/ready', '/ready%3F/file', '/']) {
    for (const method of ['GET', 'OPTIONS'])
      assert.equal((await ask(address, url, { method })).status, 401, `${method} ${url}`);
  }
  assert.equal((await ask(address, '/ready?/query', { body: '{"sql":"SELECT 1"}' })).status, 404);
});

test('every form of a probe fails during a shutdown', async t => {
  const node = await TestNode.start({ directory: temporaryDirectory(t), http: { ...HTTP, tokens: [TOKEN] } });
  const address = node.node.httpAddress!;
  const agent = new http.Agent({ keepAlive: true });
  t.after(() => agent.destroy());
  const headers = { authorization: `Bearer ${TOKEN}`, origin: 'https://example.com' };
  const forms = [...FORMS, ...['/ready/', '//ready', '/%72eady'].map(url => ({ method: 'GET', url }))];
  // The node keeps serving while these connections are open.
  await Promise.all(forms.map(() => ask(address, '/v3', { headers, agent })));
  const closed = node.node.close();
  const answers = await Promise.all(forms.map(({ method, url }) => ask(address, url, { method, headers, agent })));
  assert.deepEqual(
    forms.filter((_, i) => answers[i]!.status !== 503),
    [],
  );
  await closed;
});

test('an offer of HTTP/2 is answered over HTTP/1.1, on the leader and on a follower', async t => {
  const cluster = await TestCluster.start(t, 2, { http: HTTP, latencyMs: 100 });
  const headers = { connection: 'Upgrade, HTTP2-Settings', upgrade: 'h2c', 'http2-settings': 'AAMAAABk' };
  const agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
  t.after(() => agent.destroy());
  for (const { node } of cluster.members) {
    for (const size of [0, 300_000, 1]) {
      const body = JSON.stringify({ sql: `SELECT length('${'x'.repeat(size)}') + 40 AS n` });
      const { status, text } = await ask(node.httpAddress!, '/app/query', { headers, body, agent });
      assert.equal(status, 200, text);
      assert.match(text, new RegExp(`\\b${size + 40}\\b`));
    }
  }
});

test('/caught-up passes after a bootstrap and a restart of all nodes, and waits for an empty node', async t => {
  const join = [await newAddress(), await newAddress(), await newAddress()];
  const pods = join.map(address => new Pod(t, address));
  const allPass = (): Promise<unknown> => Promise.all(pods.map(({ node }) => untilPasses(node)));
  await Promise.all(pods.map(pod => pod.start(join)));
  assert.equal((await probe(pods[0]!.node)).status, 503);
  await dqliteNode(t, 'bootstrap', '-s', join[0]!);
  await until(
    async () => (await pods[0]!.node.status()).members.filter(({ role }) => role === 'voter').length === 3,
    'there are three voters',
    DEADLINE_MS,
  );
  await allPass();
  await results(pods[0]!.node.httpAddress!, execute('CREATE TABLE t (a)'));

  await Promise.all(pods.map(({ node }) => node.close()));
  await pods[0]!.start(join);
  assert.equal((await probe(pods[0]!.node)).status, 503);
  await Promise.all(pods.slice(1).map(pod => pod.start(join)));
  await allPass();

  // The empty node reaches the others and becomes a member, but they cannot send it the data.
  const [emptied, ...others] = pods as [Pod, Pod, Pod];
  await emptied.node.close();
  rmSync(emptied.directory, { recursive: true });
  for (const { net } of others) net.cut(emptied.address);
  await emptied.start(join);
  await untilFails(emptied.node, /still a spare/);
  for (const { node } of others) await untilPasses(node);
  for (const { net } of others) net.mend();
  await untilPasses(emptied.node);
  const { members } = await emptied.node.status();
  assert.equal(members.find(({ address }) => address === emptied.address)?.role, 'voter');
});

test('/caught-up passes on standbys and spares, and fails on a member or a leader that is cut off', async t => {
  const cluster = await TestCluster.start(t, 3, { http: HTTP, ...SHORT_ELECTIONS });
  const standby = await cluster.join('standby');
  const spare = new Pod(t, await newAddress());
  await spare.start(cluster.servers);
  await untilPasses(spare.node);
  await cluster.admin.assign(spare.node.id, 'spare');
  await untilPasses(spare.node);
  await untilPasses(standby.node);

  for (const { net } of cluster.members) net.cut(standby.address);
  await untilFails(standby.node, /behind the leader/);
  cluster.mend();
  await untilPasses(standby.node);

  const leader = await cluster.leader();
  cluster.isolate(leader);
  assert.equal((await probe(leader.node)).status, 503);
  cluster.mend();
});

test('/caught-up passes under a leader of the last release', async t => {
  const address = await newAddress();
  const directory = path.join(temporaryDirectory(t), 'data');
  const args = ['serve', '--id', '1', '--address', address, '--dir', directory];
  const leader = new Child(t, process.execPath, [mainOf(lastReleaseDirectory()), ...args]);
  await leader.line(/^ready /, DEADLINE_MS);
  const pod = new Pod(t, await newAddress());
  await pod.start([address], { latencyMs: undefined });
  await untilPasses(pod.node);
  for (const { method, url } of FORMS)
    assert.equal((await ask(pod.node.httpAddress!, url, { method })).status, 200, `${method} ${url}`);
});
