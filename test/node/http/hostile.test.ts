/** Malicious requests are rejected in bounded memory and time, without affecting other clients. */

import assert from 'node:assert/strict';
import net from 'node:net';
import { test } from 'node:test';
import { RequestMemory } from '../../../src/core/server/index.ts';
import { ask, execute, httpNode, pipeline, results, valuesOf } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { until, within } from '../../support/wait.ts';

const TOKEN = 'correct-horse-battery';
const body = JSON.stringify({ requests: [execute('SELECT 1'), { type: 'close' }] });

test('without tokens, the HTTP endpoint serves only local programs and rejects requests from web pages', async t => {
  const address = await httpNode(t);
  const statusOf = async (headers: Record<string, string>): Promise<number> =>
    (await ask(address, '/app/v2/pipeline', { headers, body })).status;
  assert.equal(await statusOf({}), 200);
  assert.equal(await statusOf({ host: 'localhost:8081' }), 200);
  // A cross-site page, a page that uses DNS rebinding, and a page of another local program.
  assert.equal(await statusOf({ origin: 'https://example.com' }), 403);
  assert.equal(await statusOf({ 'sec-fetch-site': 'cross-site' }), 403);
  assert.equal(await statusOf({ host: 'example.com' }), 403);
  assert.equal(await statusOf({ host: '127.0.0.1.example.com' }), 403);
  assert.equal(await statusOf({ origin: 'http://localhost:3000' }), 403);
});

test('the host in an absolute request URL is used for the host check', async t => {
  const address = await httpNode(t);
  const path = '/app/v2/pipeline';
  const statusOf = async (url: string, host: string): Promise<number> =>
    (await ask(address, url, { headers: { host }, body })).status;
  assert.equal(await statusOf(`http://localhost:8081${path}`, 'example.com'), 200);
  assert.equal(await statusOf(`HTTP://127.0.0.1${path}?a=http://example.com`, '127.0.0.1'), 200);
  assert.equal(await statusOf(`http://example.com${path}`, 'localhost'), 403);
  assert.equal(await statusOf(`http://localhost@example.com${path}`, 'localhost'), 403);
  for (const rest of ['/health', '/ready?x', '/metrics']) {
    assert.equal((await ask(address, `http://localhost${rest}`)).status, 200, rest);
  }
  const console = await ask(address, 'http://localhost', { headers: { accept: 'text/html' } });
  assert.match(console.text, /<html/);
});

test('with tokens configured, every request except a health probe requires a token', async t => {
  const address = await httpNode(t, ['another-token-0123456789', TOKEN]);
  const statusOf = async (authorization?: string): Promise<number> =>
    (await ask(address, '/app/v2/pipeline', { headers: authorization === undefined ? {} : { authorization }, body }))
      .status;
  assert.equal(await statusOf(), 401);
  assert.equal(await statusOf('Bearer wrong'), 401);
  assert.equal(await statusOf(`Basic ${TOKEN}`), 401);
  assert.equal(await statusOf(`Bearer ${TOKEN}`), 200);
  assert.equal((await ask(address, '/health')).status, 200);
  assert.equal((await ask(address, '/ready')).status, 200);
});

test('with tokens, web pages can send cross-origin requests and read why one was rejected', async t => {
  const address = await httpNode(t, [TOKEN]);
  const origin = 'https://example.com';
  const asked = { origin, 'access-control-request-method': 'POST', 'access-control-request-headers': 'authorization' };
  const preflight = await ask(address, '/app/v2/pipeline', { method: 'OPTIONS', headers: asked });
  assert.deepEqual(
    [
      preflight.status,
      preflight.headers['access-control-allow-origin'],
      preflight.headers['access-control-allow-headers'],
    ],
    [204, '*', 'authorization'],
  );
  for (const [authorization, status] of [
    [`Bearer ${TOKEN}`, 200],
    ['Bearer wrong', 401],
  ] as const) {
    const answer = await ask(address, '/app/v2/pipeline', { headers: { origin, authorization }, body });
    assert.deepEqual([answer.status, answer.headers['access-control-allow-origin']], [status, '*']);
    assert.equal(answer.headers['www-authenticate'], status === 401 ? 'Bearer' : undefined);
  }
  const open = await httpNode(t);
  const refused = await ask(open, '/app/v2/pipeline', { method: 'OPTIONS', headers: asked });
  assert.deepEqual([refused.status, refused.headers['access-control-allow-origin']], [403, undefined]);
});

test('a malformed request gets an error that names the invalid field', async t => {
  const address = await httpNode(t);
  const errorOf = async (text: string): Promise<string> =>
    (await ask(address, '/app/v2/pipeline', { body: text })).text;
  assert.match(await errorOf('{'), /the request body is not valid JSON/);
  assert.match(await errorOf('[]'), /body.* in the request must be an object/);
  assert.match(await errorOf('{"requests":7}'), /requests.* in the request must be an array/);
  const headers = { 'content-encoding': 'gzip' };
  assert.match(
    (await ask(address, '/app/query', { headers, body: 'x' })).text,
    /Content-Encoding: gzip.* is not supported/,
  );
  const closing = (request: string): string => `{"requests":[${request},{"type":"close"}]}`;
  assert.match(await errorOf(closing('{"type":"x"}')), /unknown request type .*x/);
  const twice = '{"name":"a","value":{"type":"null"}}';
  const stmt = `{"sql":"SELECT :a","named_args":[${twice},${twice}]}`;
  assert.match(await errorOf(closing(`{"type":"execute","stmt":${stmt}}`)), /contains a duplicate name/);
  assert.match(await errorOf(closing('{"type":"execute"}')), /stmt.* in the request must be an object/);
  const deep = '{"type":"not","cond":'.repeat(5000) + '{}' + '}'.repeat(5000);
  const steps = `{"condition":${deep},"stmt":{"sql":"SELECT 1"}}`;
  assert.match(
    await errorOf(closing(`{"type":"batch","batch":{"steps":[${steps}]}}`)),
    /nested more than 100 levels deep/,
  );
  for (const path of ['/%', '/a/%ff/b', '/:memory:/v2', '//v2/pipeline', '/app', '/v2/pipeline']) {
    const { status, headers } = await ask(address, path, { body });
    assert.deepEqual([status >= 400 && status < 500, headers['content-type']], [true, 'application/json'], path);
  }
});

test('an endless request body is cut off while other clients are served', async t => {
  const address = await httpNode(t);
  const [host, port] = address.split(':');
  const socket = net.connect(Number(port), host);
  let answer = '';
  socket.on('data', data => (answer += data.toString()));
  socket.on('error', () => {});
  const closed = new Promise(resolve => socket.on('close', resolve));
  socket.write('POST /app/v2/pipeline HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n');
  const chunk = Buffer.concat([Buffer.from('100000\r\n'), Buffer.alloc(0x100000, ' '), Buffer.from('\r\n')]);
  const send = (): void => {
    while (!socket.destroyed && socket.write(chunk));
  };
  socket.on('drain', send);
  send();
  assert.deepEqual(valuesOf((await results(address, execute('SELECT 1')))[0]), [['1']]);
  await within(closed, 'the connection is closed');
  assert.ok(answer === '' || answer.startsWith('HTTP/1.1 413'), answer);
});

test('thousands of idle connections and slowly sent headers do not block other clients', async t => {
  const address = await httpNode(t);
  const [host, port] = address.split(':');
  const closed: Promise<unknown>[] = [];
  for (let i = 0; i < 1000; i++) {
    const socket = net.connect(Number(port), host);
    socket.on('error', () => {});
    closed.push(new Promise(resolve => socket.on('close', resolve)));
    socket.resume();
    if (i % 2 === 0) socket.write('POST /app/v2/pipeline HTTP/1.1\r\nHost: localhost\r\nX-Slow: ');
  }
  assert.deepEqual(valuesOf((await results(address, execute('SELECT 1')))[0]), [['1']]);
  await within(Promise.all(closed), 'all of them are closed', 30_000);
});

test('the node survives rejected and reset WebSocket handshakes and endless hello messages', async t => {
  const address = await httpNode(t, [TOKEN]);
  const [host, port] = address.split(':');
  const upgrade = (authorization: string): string =>
    `GET /app/ HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n` +
    `Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n${authorization}\r\n`;
  const ended = async (text: string, more?: Buffer): Promise<void> => {
    const socket = net.connect(Number(port), host).resume();
    socket.on('error', () => {});
    const closed = new Promise(resolve => socket.on('close', resolve));
    socket.write(text);
    if (more === undefined) socket.resetAndDestroy();
    else socket.write(more);
    await within(closed, 'the connection ends');
  };
  for (let i = 0; i < 50; i++) await ended(upgrade('Authorization: Bearer wrong\r\n'));
  // A masked text frame of 32 MiB, part of which arrives before any token.
  const frame = Buffer.alloc(1024 * 1024, ' ');
  frame.set([0x81, 0xff, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
  await ended(upgrade(''), frame);
  assert.equal((await ask(address, '/health')).status, 200);
});

test("results for clients that disconnect mid-response do not leak into other clients' results", async t => {
  const address = await httpNode(t);
  const numbers = (from: number): string =>
    `WITH RECURSIVE s(n) AS (SELECT ${from} UNION ALL SELECT n + 1 FROM s WHERE n < ${from + 20_000}) SELECT n FROM s`;
  const [host, port] = address.split(':');
  for (let round = 0; round < 4; round++) {
    const gone = net.connect(Number(port), host).on('error', () => {});
    const request = JSON.stringify({ requests: [execute(numbers(9_000_000)), { type: 'close' }] });
    const head = `POST /app/v2/pipeline HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${request.length}\r\n\r\n`;
    await new Promise<void>(resolve => gone.write(head + request, () => resolve()));
    const asked = Promise.all([1, 2, 3].map(from => results(address, execute(numbers(from)))));
    setImmediate(() => gone.resetAndDestroy());
    for (const [position, [result]] of (await asked).entries()) {
      const values = valuesOf(result).map(([value]) => Number(value));
      assert.deepEqual(
        values,
        Array.from({ length: 20_000 + 1 }, (_, row) => position + 1 + row),
      );
    }
  }
});

test('stored SQL strings have a size limit shared by all clients', async t => {
  const address = await httpNode(t);
  const store = (size: number): object => ({ type: 'store_sql', sql_id: 1, sql: 'x'.repeat(size) });
  const first = await pipeline(address, [store(2 ** 24)]);
  for (let i = 0; i < 3; i++) await pipeline(address, [store(2 ** 24)]);
  assert.equal((await results(address, store(100_000)))[0]?.error?.code, 'LIMIT');
  // Each client may always store a little.
  assert.equal((await results(address, store(1000)))[0]?.type, 'ok');
  // Closing a stream releases its memory.
  await pipeline(address, [{ type: 'close' }], first.baton);
  assert.equal((await results(address, store(100_000)))[0]?.type, 'ok');
});

/** The node's request memory is private, so this captures it when a request ends. */
async function memoryOf(address: string): Promise<RequestMemory> {
  const { ended } = RequestMemory.prototype;
  const memories = new Set<RequestMemory>();
  RequestMemory.prototype.ended = function (sender) {
    memories.add(this);
    ended.call(this, sender);
  };
  await ask(address, '/app/query', { body: '{"sql":"SELECT 1"}' });
  RequestMemory.prototype.ended = ended;
  const [memory] = memories;
  assert.ok(memory !== undefined);
  return memory;
}

test('a stalled partial request is dropped when other requests need its memory', async t => {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0' } });
  t.after(() => node.close());
  const MIB = 1024 * 1024;
  const address = node.node.httpAddress!;
  const [host, port] = address.split(':');
  const requests = await memoryOf(address);
  const head = (line: string): string => `${line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${8 * MIB}\r\n\r\n`;
  const handshake =
    'GET /app/ HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n' +
    'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n';
  // Frames with a zero mask: a hello message, and the start of an 8 MiB text frame.
  const greeting = Buffer.concat([Buffer.from([0x81, 0x90, 0, 0, 0, 0]), Buffer.from('{"type":"hello"}')]);
  const large = Buffer.from([0x81, 0xff, 0, 0, 0, 0, 0, 0x80, 0, 0, 0, 0, 0, 0]);
  for (const beginning of [head('POST /app/query'), head('PUT /copy/file'), handshake]) {
    // Other requests hold nearly all memory.
    requests.usedBytes += 250 * MIB;
    const socket = net.connect(Number(port), host).on('error', () => {});
    socket.write(beginning);
    if (beginning === handshake) {
      socket.write(greeting);
      let answer = '';
      socket.on('data', data => (answer += data.toString()));
      await until(() => answer.includes('hello_ok'), 'the greeting is answered');
      socket.write(large);
    }
    socket.resume().write(Buffer.alloc(MIB, ' '));
    const closed = new Promise(resolve => socket.on('close', resolve));
    const isRefused = async (size: number): Promise<boolean> => {
      const { status } = await ask(address, '/app/query', { body: `{"sql":"SELECT 1"}${' '.repeat(size)}` });
      return status === 503;
    };
    // If the large request came first, the node would reject the unfinished one instead.
    await until(() => requests.usedBytes > 250.75 * MIB, 'the node has the unfinished request');
    assert.equal(await isRefused(5.5 * MIB), true);
    assert.equal(await isRefused(0), false);
    // The last bytes may still be in flight.
    const isFree = async (): Promise<boolean> => {
      node.host.clock.leap(10_000);
      return !(await isRefused(5.5 * MIB));
    };
    await until(isFree, 'others get the memory');
    await within(closed, 'the client that has stopped is disconnected');
    requests.usedBytes -= 250 * MIB;
  }
});
