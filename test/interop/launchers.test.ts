/**
 * A node, a test database and the synchronous driver, with their worker threads, under the tools that start a process:
 * watch mode, the inspector, profiling, coverage, `tsx`, a preloaded OpenTelemetry SDK and the permission model.
 */

import assert from 'node:assert/strict';
import { symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { CLIENTS } from '../support/builds/packages.ts';
import { Child, run } from '../support/child.ts';
import { gateTestIf } from '../support/gate.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const DEADLINE_MS = 120_000;
const urlOf = (file: string): string => JSON.stringify(pathToFileURL(path.join(ROOT, 'dist/lib', file)));

/** The statement is slow enough to move to a worker thread. The last line shows that the process ends by itself. */
const application = (embedded: number, synchronous: number): string => `
import { Node } from ${urlOf('node/index.js')};
import { createTestDatabase } from ${urlOf('node/testing/index.js')};
import Database from ${urlOf('drivers/sync/index.js')};

const SLOW = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 500000) SELECT count(*) AS n FROM c';
const results = [];
process.on('exit', code => console.log('RESULT', code, results.join()));

const node = await Node.start({ address: '127.0.0.1:${embedded}', directory: 'embedded' });
for (const db of [await node.connect('app'), await createTestDatabase()]) {
  await db.exec('CREATE TABLE t AS ' + SLOW);
  results.push((await db.query(SLOW))[0].n);
  await db.close();
}
await node.close();

const db = new Database('app', { address: '127.0.0.1:${synchronous}', directory: 'synchronous', reads: 'leader' });
results.push(db.prepare(SLOW).pluck().get());
db.close();
`;

const TRACING = `
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
new NodeTracerProvider().register();
`;

async function createProject(t: TestContext): Promise<string> {
  const project = temporaryDirectory(t);
  writeFileSync(path.join(project, 'app.mjs'), application(await freePort(), await freePort()));
  writeFileSync(path.join(project, 'tracing.mjs'), TRACING);
  symlinkSync(path.join(CLIENTS, 'node_modules'), path.join(project, 'node_modules'));
  return project;
}

/** A child of this test would otherwise report to this test's runner. */
const { NODE_TEST_CONTEXT: _, ...env } = process.env;

for (const [launcher, isInGate] of [
  ['--watch', true],
  ['--test --watch', true],
  ['--inspect=127.0.0.1:0', false],
  ['--cpu-prof', false],
  ['--test --experimental-test-coverage', false],
  ['--import tsx', false],
  ['node_modules/tsx/dist/cli.mjs', false],
  ['--import ./tracing.mjs', false],
] as const) {
  gateTestIf(isInGate)(`a node, a test database and the synchronous driver work under node ${launcher}`, async t => {
    const cwd = await createProject(t);
    const child = new Child(t, process.execPath, [...launcher.split(' '), 'app.mjs'], { cwd, env });
    assert.match(
      await child.line(/RESULT/, DEADLINE_MS),
      /RESULT 0 500000,500000,500000$/,
      child.stdout + child.stderr,
    );
  });
}

test('under the permission model, a node either can sync, or refuses to start and names the reason', async t => {
  const cwd = await createProject(t);
  const isKnown = (flag: string): boolean => process.allowedNodeEnvironmentFlags.has(flag);
  const flags = [
    isKnown('--permission') ? '--permission' : '--experimental-permission',
    '--allow-fs-read=*',
    '--allow-fs-write=*',
    ...['--allow-worker', '--allow-child-process', '--allow-net'].filter(isKnown),
  ];
  const sync = 'fs.fsyncSync(fs.openSync("app.mjs", "r+"))';
  const canSync = (await run(t, process.execPath, [...flags, '-e', sync], { cwd, mayCrash: true })).code === 0;
  const { stdout, stderr } = await run(t, process.execPath, [...flags, 'app.mjs'], { cwd, mayCrash: true });
  if (canSync) assert.match(stdout, /RESULT 0 /, stderr);
  else assert.match(stderr, /permission model, which disables fsync[^]*UNSUPPORTED/);
});
