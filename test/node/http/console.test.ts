/** How a node serves the console's files, and who may send it requests from them. */

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { TestNode } from '../../support/cluster/node.ts';
import { ask, httpNode, type Question } from '../../support/http/http.ts';

const BROWSER = { accept: 'text/html,application/xhtml+xml,*/*;q=0.8', 'sec-fetch-site': 'none' };
const QUERY = '{"sql":"SELECT 1"}';

const address = await httpNode({ after });

test('GET / serves the console to browsers and the usual response to other clients', async () => {
  const page = await ask(address, '/', { headers: BROWSER });
  assert.deepEqual([page.status, page.headers['content-type']], [200, 'text/html; charset=utf-8']);
  for (const accept of ['*/*', 'application/json']) {
    const { status, text } = await ask(address, '/', { headers: { accept } });
    assert.deepEqual([status, (JSON.parse(text) as { code: string }).code], [404, 'NO_DATABASE']);
  }
});

test('the console page references only files on its own node, and all of them exist', async () => {
  const found = new Map<string, string>();
  const load = async (path: string): Promise<void> => {
    if (found.has(path)) return;
    const { status, text, headers } = await ask(address, path, { headers: BROWSER });
    assert.equal(status, 200, path);
    assert.match(
      headers['content-security-policy'] as string,
      /^default-src 'none'; script-src 'self'; style-src 'self'/,
    );
    assert.equal(headers['x-content-type-options'], 'nosniff');
    found.set(path, text);
    const named = [...text.matchAll(/(?:src|href)="(console\/[^"]+)"/g)];
    for (const [, file] of named) await load(`/${file}`);
  };
  await load('/');
  assert.ok(found.has('/console/main.js') && found.has('/console/style.css'), [...found.keys()].join(' '));
  assert.doesNotMatch([...found.values()].join('\n'), /innerHTML|outerHTML|insertAdjacentHTML|\sstyle="|eval\(/);
});

test("the editor bundle includes its packages' licenses and loads only on demand", async () => {
  const { text } = await ask(address, '/console/editor.js');
  assert.match(text, /^\/\*![^]*@codemirror\/view [^]*Permission is hereby granted[^]*?\*\//);
  assert.doesNotMatch(text, /\bfrom\s*["']@/);
  assert.doesNotMatch((await ask(address, '/', { headers: BROWSER })).text, /editor\.js/);
});

test('the chart bundle includes the uPlot license and loads only on demand', async () => {
  const { text } = await ask(address, '/console/plot.js');
  assert.match(text, /^\/\*![^]*uplot 1\.[^]*Permission is hereby granted[^]*?\*\//);
  assert.doesNotMatch((await ask(address, '/', { headers: BROWSER })).text, /plot\.js/);
});

test('a database can have the same name as the console route', async () => {
  assert.equal((await ask(address, '/console/query', { body: QUERY })).status, 200);
  for (const path of ['/console/none.js', '/console/..%2findex.js', '/console/index.html']) {
    assert.equal((await ask(address, path)).status, 404, path);
  }
});

const statusOf = async (to: string, headers: Question['headers']): Promise<number> =>
  (await ask(to, '/app/query', { headers: headers!, body: QUERY })).status;

test("without tokens, browser requests are accepted only from the console's own loopback origin", async () => {
  const port = address.split(':')[1];
  const own = { 'sec-fetch-site': 'same-origin' };
  assert.equal(await statusOf(address, { ...own, origin: `http://${address}` }), 200);
  assert.equal(await statusOf(address, { ...own, host: `localhost:${port}`, origin: `http://localhost:${port}` }), 200);
  assert.equal(await statusOf(address, { origin: `http://${address}` }), 200, 'an older browser');
  assert.equal(await statusOf(address, { 'sec-fetch-site': 'same-site', origin: `http://${address}` }), 403);
  assert.equal(await statusOf(address, { ...own, origin: 'http://127.0.0.1:1' }), 403);
  assert.equal(await statusOf(address, { ...own, origin: 'null' }), 403);
  const rebound = { host: 'example.com', origin: 'http://example.com' };
  assert.equal(await statusOf(address, { ...own, ...rebound }), 403);
});

test('an endpoint open to the network accepts other host names only from non-browser clients', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' }, insecure: true });
  t.after(() => node.close());
  const to = node.node.httpAddress!;
  assert.equal(await statusOf(to, { host: 'example.com' }), 200);
  assert.equal(await statusOf(to, { host: 'example.com', 'sec-fetch-site': 'same-origin' }), 403);
});

test('with tokens, the console page is public but its data requires a token', async t => {
  const guarded = await httpNode(t, ['a-token-of-this-test']);
  assert.equal((await ask(guarded, '/', { headers: BROWSER })).status, 200);
  assert.equal((await ask(guarded, '/status', { headers: { 'sec-fetch-site': 'same-origin' } })).status, 401);
});
