/** An application with an embedded node, bundled by the command in docs/guides/embedding.md, runs without installed packages. */

import assert from 'node:assert/strict';
import { appendFileSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { run } from '../support/child.ts';
import { CLIENTS } from '../support/builds/packages.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { blocksOf, commandsOf } from '../support/docs/readme.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const DEADLINE_MS = 60_000;

const PROGRAM = `
  import { Node } from 'dqlite-node';
  const node = await Node.start({ address: 'node.test:1', bind: '127.0.0.1:0', directory: 'data' });
  const db = await node.connect('app.db');
  // This query is slow enough to move to another thread.
  const numbers = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 1000000)';
  console.log(await db.query(numbers + " SELECT count(*) AS count FROM c WHERE 'a' REGEXP '.'").first());
  await node.close();`;

const CONSOLE_PROGRAM = `
  import { Node } from 'dqlite-node';
  const http = { address: '127.0.0.1:0' };
  const node = await Node.start({ address: 'node.test:1', bind: '127.0.0.1:0', directory: 'data', http });
  for (const file of ['main.js', 'editor.js']) {
    const response = await fetch('http://' + node.httpAddress + '/console/' + file);
    await response.text();
    console.log(String(response.status));
  }
  await node.close();`;

const ARCHIVE_PROGRAM = `
  import { readdirSync, readFileSync } from 'node:fs';
  import { Node } from 'dqlite-node';
  const children = () => readdirSync('/proc/self/task').flatMap(id => readFileSync('/proc/self/task/' + id + '/children', 'utf8').split(' ')).filter(Boolean);
  const options = { directory: 'data', archive: { to: 'archive' }, http: { address: '127.0.0.1:0' } };
  const node = await Node.start({ address: process.argv[2], ...options });
  const db = await node.connect('app');
  for (const sql of ['CREATE TABLE t AS SELECT 1 AS a', 'UPDATE t SET a = 2']) {
    await db.exec(sql);
    const body = JSON.stringify({ at: (await db.token()).split(/[-_]/)[1], sql: 'SELECT a FROM t' });
    const headers = { 'content-type': 'application/json' };
    const response = await fetch('http://' + node.httpAddress + '/app/past', { method: 'POST', headers, body });
    console.log(/"rows":[^}]*?]]/.exec(await response.text())?.[0]);
  }
  console.log(children().map(pid => readFileSync('/proc/' + pid + '/cmdline', 'utf8').includes('archive-helper')).join());
  await node.close();
  console.log(String(children().length));`;

const LOG_THREAD_PROGRAM = `
  import { Node } from 'dqlite-node';
  let report;
  const reported = new Promise(resolve => (report = resolve));
  const log = (fields, message) => message.includes('log thread') && report(message);
  const logger = { trace: log, debug: log, info: log, warn: log, error: log, fatal: log };
  const node = await Node.start({ address: 'node.test:1', bind: '127.0.0.1:0', directory: 'data', logger });
  console.log(await reported);
  await node.close();`;

const SYNC_PROGRAM = `
  import Database from 'dqlite-node/sync';
  const db = new Database('app.db', { address: '127.0.0.1:0', directory: 'data' });
  db.exec('CREATE TABLE visit (page)');
  db.prepare('INSERT INTO visit VALUES (?)').run('home');
  console.log(db.prepare('SELECT * FROM visit').get(), new Database(':memory:').prepare('SELECT 1').pluck().get());`;

const PATCHED_PROGRAM = `
  import Database from 'dqlite-node/sync';
  for (const db of [new Database(':memory:'), new Database('app.db', { address: '127.0.0.1:0', directory: 'data' })]) {
    db.exec('CREATE TABLE t (n INTEGER); INSERT INTO t VALUES (0 * -1.5)');
    console.log(db.prepare('SELECT typeof(n) FROM t').pluck().get());
  }`;

/** Bundles a program with the command in docs/guides/embedding.md. Returns its directory, with the packages removed. */
async function bundled(t: TestContext, program: string): Promise<string> {
  const project = temporaryDirectory(t);
  const modules = path.join(project, 'node_modules');
  mkdirSync(modules);
  symlinkSync(ROOT, path.join(modules, 'dqlite-node'));
  symlinkSync(path.join(ROOT, 'node_modules/@sqlite.org'), path.join(modules, '@sqlite.org'));
  writeFileSync(path.join(project, 'service.mjs'), program);

  const blocks = blocksOf('docs/guides/embedding.md');
  const [[npx, name, ...args]] = commandsOf(blocks.find(({ text }) => text.includes('esbuild'))!) as [string[]];
  assert.deepEqual([npx, name], ['npx', 'esbuild']);
  const esbuild = path.join(CLIENTS, 'node_modules/esbuild/bin/esbuild');
  const { code, stderr } = await run(t, process.execPath, [esbuild, ...args], {
    cwd: project,
    deadlineMs: DEADLINE_MS,
  });
  assert.equal(code, 0, stderr);
  rmSync(modules, { recursive: true });
  return project;
}

const program = [path.join('dist', 'service.js')];

test('esbuild bundles the worker thread script and the WebAssembly module', async t => {
  const project = await bundled(t, PROGRAM);
  const { stdout, stderr } = await run(t, process.execPath, program, { cwd: project, deadlineMs: DEADLINE_MS });
  assert.equal(stdout, '{ count: 1000000 }\n', stderr);

  rmSync(path.join(project, 'dist/dqlite-node-thread.js'));
  const refused = await run(t, process.execPath, program, { cwd: project, deadlineMs: DEADLINE_MS });
  assert.match(refused.stderr, /dqlite-node-thread\.js is missing.*\n[\s\S]*docs\/guides\/embedding\.md/);
});

test('a bundled program serves the console', async t => {
  const project = await bundled(t, CONSOLE_PROGRAM);
  const { stdout, stderr } = await run(t, process.execPath, program, { cwd: project, deadlineMs: DEADLINE_MS });
  assert.equal(stdout, '200\n200\n', stderr);
});

test('a bundled program can use the synchronous driver', async t => {
  const project = await bundled(t, SYNC_PROGRAM);
  const { stdout, stderr } = await run(t, process.execPath, program, { cwd: project, deadlineMs: DEADLINE_MS });
  assert.equal(stdout, "{ page: 'home' } 1\n", stderr);
});

test('a bundle patches its copy of SQLite, and rejects another build of the same version', async t => {
  const project = await bundled(t, PATCHED_PROGRAM);
  const { stdout, stderr } = await run(t, process.execPath, program, { cwd: project, deadlineMs: DEADLINE_MS });
  assert.equal(stdout, 'integer\ninteger\n', stderr);

  // An empty custom section leaves the module valid.
  appendFileSync(path.join(project, 'dist/sqlite3.wasm'), Uint8Array.of(0, 1, 0));
  const refused = await run(t, process.execPath, program, { cwd: project, deadlineMs: DEADLINE_MS });
  assert.match(refused.stderr, /dist\/sqlite3\.wasm is not the required build of SQLite/);
});

test(
  'a bundled node shares one archive helper process among all threads, and leaves no zombie process',
  { skip: process.platform !== 'linux' },
  async t => {
    const project = await bundled(t, ARCHIVE_PROGRAM);
    const args = [...program, `127.0.0.1:${await freePort()}`];
    const { stdout, stderr } = await run(t, process.execPath, args, { cwd: project, deadlineMs: DEADLINE_MS });
    assert.equal(stdout, '"rows":[[1]]\n"rows":[[2]]\ntrue\n0\n', stderr);
  },
);

test('a bundled node starts its log thread', async t => {
  const project = await bundled(t, LOG_THREAD_PROGRAM);
  const { stdout, stderr } = await run(t, process.execPath, program, { cwd: project, deadlineMs: DEADLINE_MS });
  assert.equal(stdout, 'the log thread is ready\n', stderr);
});
