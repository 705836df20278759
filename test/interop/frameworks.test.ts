/** The examples of docs/guides/embedding.md, built and run by Next.js and Vite. */

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { createTestDatabase } from '../../src/node/testing/index.ts';
import { CLIENTS, projectFrom, writeExamples } from '../support/builds/packages.ts';
import { Child, run } from '../support/child.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 300_000;
const NEXT = path.join(CLIENTS, 'node_modules/next/dist/bin/next');
const VITE = path.join(CLIENTS, 'node_modules/vite/bin/vite.js');
/** Next.js would look for a newer version of itself. */
const OFFLINE = "--import=data:text/javascript,globalThis.fetch=()=>Promise.reject(Error('offline'))";

/** The long read needs another thread, and REGEXP another package. */
const VISIT_ROUTE = `import { getDb } from '../../lib/embedded.js';

export async function GET() {
  const db = await getDb();
  await db.exec('CREATE TABLE IF NOT EXISTS visit (at); INSERT INTO visit VALUES (datetime())');
  await db.query('WITH c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT 2000000) SELECT sum(i) FROM c');
  return Response.json(await db.query("SELECT count(*) AS count, 'ab' REGEXP 'a.' AS matches FROM visit").first());
}`;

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
  writeExamples(cwd, 'docs/guides/embedding.md');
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
  return { cwd, env, scope, counts, start, node, serve };
}

test('Next.js builds and runs the client without configuration', async t => {
  const { cwd, counts, node, serve } = await setUp(t);
  rmSync(path.join(cwd, 'next.config.mjs'));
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
  rmSync(path.join(cwd, 'next.config.mjs'));
  const get = await serve('dev');
  const route = path.join(cwd, 'app/plain/route.js');
  for (let edit = 0; edit < 3; edit++) {
    writeFileSync(route, readFileSync(route, 'utf8').replace(/edit \d/, `edit ${edit}`));
    await until(async () => (await get('plain')).includes(`edit ${edit}`), `edit ${edit} is served`, DEADLINE_MS);
  }
  assert.ok(counts.total >= 3);
  await until(() => counts.open() === 1, 'one connection remains', 30_000);
});

test('Next.js builds and runs an embedded node with one setting', async t => {
  const { cwd, node, serve } = await setUp(t);
  const route = readFileSync(path.join(cwd, 'app/time/route.js'), 'utf8')
    .replace(/{ db }(.*)db\.js/, '{ getDb }$1embedded.js')
    .replace('db.sql', '(await getDb()).sql');
  rmSync(path.join(cwd, 'app'), { recursive: true });
  mkdirSync(path.join(cwd, 'app/time'), { recursive: true });
  writeFileSync(path.join(cwd, 'app/time/route.js'), route);
  await node(NEXT, 'build');
  assert.match(await (await serve('start'))('time'), /^{"time":"20/);
});

test("Next.js's standalone output runs an embedded node without a list of files, and a build keeps its data", async t => {
  const { cwd, env, scope, node } = await setUp(t);
  const config = path.join(cwd, 'next.config.mjs');
  writeFileSync(config, readFileSync(config, 'utf8').replace('default {', "default { output: 'standalone',"));
  rmSync(path.join(cwd, 'app'), { recursive: true });
  mkdirSync(path.join(cwd, 'app/visit'), { recursive: true });
  writeFileSync(path.join(cwd, 'app/visit/route.js'), VISIT_ROUTE);
  for (const count of [1, 2]) {
    await node(NEXT, 'build');
    const output = temporaryDirectory(scope);
    cpSync(path.join(cwd, '.next/standalone'), output, { recursive: true, verbatimSymlinks: true });
    const port = await freePort();
    const main = readdirSync(output, { recursive: true, encoding: 'utf8' }).find(name =>
      name.endsWith(`${path.basename(cwd)}/server.js`),
    );
    const options = { cwd: output, env: { ...env, HOSTNAME: '127.0.0.1', PORT: String(port) } };
    const server = new Child(scope, process.execPath, [main!], options);
    await server.line(/Ready in/, DEADLINE_MS);
    assert.deepEqual(await (await fetch(`http://127.0.0.1:${port}/visit`)).json(), { count, matches: 1 });
    server.signal('SIGTERM');
    await server.end(DEADLINE_MS);
  }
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
