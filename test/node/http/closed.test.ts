/** HTTP does not bypass a node's secret or certificates. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import https from 'node:https';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { createSecret } from '../../../src/base/host/index.ts';
import { createSelfSigned } from '../../../src/base/host/tls/certificate.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { ask, type Question } from '../../support/http/http.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';
import { Application, createProject } from '../embed/application.ts';

const HTTP = { address: '127.0.0.1:0' };
const QUERY = { body: '{"sql":"SELECT 1"}' };
const [TOKEN, NEXT_TOKEN] = ['a-token-of-this-test', 'the-next-token-of-this-test'];
const WEB_SOCKET = { connection: 'upgrade', upgrade: 'WebSocket', 'sec-websocket-version': '13' };

async function start(t: TestContext, options: Partial<NodeOptions>): Promise<Node> {
  let node: Node | undefined = undefined;
  t.after(() => node?.close());
  const address = `127.0.0.1:${await freePort()}`;
  node = await Node.start({ address, directory: temporaryDirectory(t), http: HTTP, ...options });
  return node;
}

async function queryStatus(address: string, token?: string): Promise<number> {
  const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
  return (await ask(address, '/app/query', { ...QUERY, headers })).status;
}

test('a node with a secret and no tokens serves only probes, metrics and the static files', async t => {
  const address = (await start(t, { secret: createSecret() })).httpAddress!;
  for (const open of ['/health', '/ready', '/metrics', '/metrics?a=1', '/'])
    assert.equal((await ask(address, open, { headers: { accept: 'text/html' } })).status, 200, open);
  assert.equal((await ask(address, '/metrics', { headers: { host: 'example.com' } })).status, 403);
  const closed: [string, Question][] = [
    ['/app/query', QUERY],
    ['/app/query', { ...QUERY, headers: { authorization: `Bearer ${TOKEN}` } }],
    ['/app/v3/pipeline', { body: '{"requests":[]}' }],
    ['/status', { headers: { 'sec-fetch-site': 'same-origin' } }],
    ['/databases', {}],
    ['/metrics', QUERY],
    ['/metrics/query', QUERY],
    ['/app', { headers: WEB_SOCKET }],
    ['/metrics', { headers: WEB_SOCKET }],
    ['/health', { headers: WEB_SOCKET }],
  ];
  for (const [target, question] of closed) {
    const { status, text } = await ask(address, target, question);
    assert.equal(status, 403, target);
    assert.match(text, /openssl rand .*the option http\.tokens/, target);
  }
});

test('certificates close HTTP too, also on a shared HTTPS port', async t => {
  const { cert, key } = createSelfSigned(new Uint8Array(32).fill(1), 'node');
  const tls = { cert, key, ca: cert };
  for (const options of [{ tls }, { tls, server: https.createServer({ ...tls, requestCert: true }) }]) {
    const node = await start(t, { ...options, stderrLevel: 'fatal' });
    assert.equal(await queryStatus(node.httpAddress!), 403);
  }
});

test('removing all tokens does not open a node with a secret', async t => {
  const node = await start(t, { secret: createSecret(), http: { ...HTTP, tokens: [TOKEN] } });
  assert.equal(await queryStatus(node.httpAddress!, TOKEN), 200);
  node.renewHttp(HTTP);
  assert.equal(await queryStatus(node.httpAddress!), 403);
});

test('insecure keeps HTTP open on a node with a secret', async t => {
  const node = await start(t, { secret: createSecret(), insecure: true });
  assert.equal(await queryStatus(node.httpAddress!), 200);
});

test('embed requires the token file of its variable, and reloads it', async t => {
  const { project, members } = await createProject(t);
  const address = `127.0.0.1:${await freePort()}`;
  const file = path.join(project, 'http.token');
  const variables = { ...members[0], DQLITE_HTTP_TOKEN_FILE: 'http.token' };
  const withoutHttp = new Application(t, project, variables);
  await withoutHttp.start();
  await withoutHttp.stop();

  const application = new Application(t, project, { ...variables, DQLITE_HTTP: address });
  await assert.rejects(application.start(), { code: 'CONFIGURATION', message: /http\.token/ });
  writeFileSync(file, TOKEN, { mode: 0o600 });
  await application.start();
  assert.deepEqual([await queryStatus(address), await queryStatus(address, TOKEN)], [401, 200]);
  writeFileSync(file, NEXT_TOKEN);
  await until(async () => (await queryStatus(address, NEXT_TOKEN)) === 200, 'the new token is accepted', 60_000);
  assert.equal(await queryStatus(address, TOKEN), 401);
  await application.stop();
});
