/**
 * The bundlers and development servers of Next.js and Vite, including hot reloads. `framework-guide.test.ts` covers
 * deployments.
 */

import assert from 'node:assert/strict';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { createTestDatabase } from '../../src/node/testing/index.ts';
import { CLIENTS, projectFrom } from '../support/builds/packages.ts';
import { Child, run } from '../support/child.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 300_000;
const NEXT = path.join(CLIENTS, 'node_modules/next/dist/bin/next');
const VITE = path.join(CLIENTS, 'node_modules/vite/bin/vite.js');
/** Next.js would look for a newer version of itself. */
const OFFLINE = "--import=data:text/javascript,globalThis.fetch=()=>Promise.reject(Error('offline'))";

/** Creates the project, and a node behind a proxy that counts the open connections. */
async function setUp(t: TestContext) {
  const db = await createTestDatabase(t);
  const sockets = new Set<net.Socket>();
  const counts = { open: () => sockets.size, total: 0 };
  const proxy = net.createServer(socket => {
    const upstream = net.connect(Number(db.servers[0]!.split(':')[1]), '127.0.0.1').on('error', () => {});
    sockets.add(socket);
    counts.total++;
    socket.on('error', () => {}).on('close', () => sockets.delete(socket) && upstream.destroy());
    socket.pipe(upstream).pipe(socket);
  });
  await new Promise<void>(resolve => proxy.listen(0, '127.0.0.1', resolve));
  t.after(() => void proxy.close());
  // The servers must exit before their directory is removed.
  const cleanUps: (() => void | Promise<void>)[] = [];
  t.after(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });
  const scope = { after: (work: () => void | Promise<void>) => void cleanUps.push(work) };
  const cwd = projectFrom(scope, 'frameworks');
  const env = {
    ...process.env,
    DQLITE_SERVERS: `127.0.0.1:${(proxy.address() as net.AddressInfo).port}`,
    NODE_ADDRESS: `127.0.0.1:${await freePort()}`,
    DATA_DIRECTORY: temporaryDirectory(scope),
    NEXT_TELEMETRY_DISABLED: '1',
    NODE_OPTIONS: OFFLINE,
    NO_COLOR: '1',
  };
  const start = (...args: string[]): Child => new Child(scope, process.execPath, args, { cwd, env });
  const node = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await run(scope, process.execPath, args, { cwd, env, deadlineMs: DEADLINE_MS });
    assert.equal(code, 0, stdout + stderr);
    return stdout + stderr;
  };
  /** Starts a server of Next.js, and returns a function that gets a page from it. */
  const serve = async (command: 'dev' | 'start'): Promise<(page: string) => Promise<string>> => {
    const port = await freePort();
    const server = start(NEXT, command, '-H', '127.0.0.1', '-p', String(port));
    // The development server's child process would survive a SIGKILL of its parent.
    scope.after(async () => {
      server.signal('SIGTERM');
      await server.end(DEADLINE_MS);
    });
    await server.line(/Ready in/, DEADLINE_MS);
    return async page => (await fetch(`http://127.0.0.1:${port}/${page}`)).text();
  };
  return { cwd, counts, start, node, serve };
}

test('Next.js builds and runs the client without configuration', async t => {
  const { cwd, counts, node, serve } = await setUp(t);
  assert.doesNotMatch(await node(NEXT, 'build'), /dqlite-node\/dist/);
  // A file access that Turbopack cannot analyze would put the whole project into the deployment.
  assert.doesNotMatch(readFileSync(path.join(cwd, '.next/server/app/time/route.js.nft.json'), 'utf8'), /vite-entry/);
  const get = await serve('start');
  assert.match(await get('time'), /^{"time":"20/);
  assert.match(await get('page'), /the answer is 42/);
  assert.equal(counts.total, 1);
});

test('a hot reload of Next.js leaks no connection', async t => {
  const { cwd, counts, serve } = await setUp(t);
  const get = await serve('dev');
  const route = path.join(cwd, 'app/plain/route.js');
  for (let edit = 0; edit < 3; edit++) {
    writeFileSync(route, readFileSync(route, 'utf8').replace(/edit \d/, `edit ${edit}`));
    await until(async () => (await get('plain')).includes(`edit ${edit}`), `edit ${edit} is served`, DEADLINE_MS);
  }
  assert.ok(counts.total >= 3);
  await until(() => counts.open() === 1, 'one connection remains', 30_000);
});

test('Vite builds and runs the client and an embedded node, and its reloads leak no connection', async t => {
  const { cwd, counts, start, node } = await setUp(t);
  for (const ssr of [{}, { noExternal: true, external: ['dqlite-node'] }]) {
    writeFileSync(path.join(cwd, 'vite.config.mjs'), `export default ${JSON.stringify({ ssr })};`);
    await node(VITE, 'build', '--ssr', 'vite-entry.js');
    assert.equal(await node('dist/vite-entry.mjs'), '[{"a":1}]\n[{"a":1}]\n');
  }
  const before = counts.total;
  await start('vite-reload.mjs').line(/^reloaded/, DEADLINE_MS);
  assert.equal(counts.total - before, 5);
  await until(() => counts.open() === 1, 'one connection remains', 30_000);
});

test('Vite can bundle the client', async t => {
  const { cwd, node } = await setUp(t);
  writeFileSync(path.join(cwd, 'vite.config.mjs'), 'export default { ssr: { noExternal: true } };');
  writeFileSync(path.join(cwd, 'lib/embedded.js'), "import { db } from './db.js'; export const getDb = () => db;");
  await node(VITE, 'build', '--ssr', 'vite-entry.js');
  rmSync(path.join(cwd, 'node_modules'), { recursive: true });
  assert.equal(await node('dist/vite-entry.mjs'), '[{"a":1}]\n[{"a":1}]\n');
});
