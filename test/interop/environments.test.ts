/**
 * The package where it shares neither globals, nor environment variables, nor the module format with the application.
 *
 * One test runs in every pool and environment of Jest and Vitest. The ORM adapters run in a CommonJS TypeScript
 * project.
 */

import assert from 'node:assert/strict';
import { copyFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { CLIENTS, projectFrom } from '../support/builds/packages.ts';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';

const tool = (file: string): string => path.join(CLIENTS, 'node_modules', file);
const JEST = [tool('jest/bin/jest.js'), '--cacheDirectory=cache', '--testTimeout=120000', '--transform={}'];
const VITEST = [tool('vitest/vitest.mjs'), 'run', '--globals', '--testTimeout=120000', 'import.test'];
/** Without a memory limit, Jest starts no worker for a single file. */
const IN_WORKER = '--workerIdleMemoryLimit=4GB';

const JEST_POOLS = {
  'the main process': [...JEST, '--runInBand', 'require.test'],
  'a child process': [...JEST, IN_WORKER, 'require.test'],
  'a thread': [...JEST, IN_WORKER, '--workerThreads', 'require.test'],
  'ES modules': ['--experimental-vm-modules', ...JEST, 'import.test'],
};

async function succeed(t: TestContext, cwd: string, args: readonly string[]): Promise<void> {
  const address = `127.0.0.1:${await freePort()}`;
  const env = { ...process.env, NO_COLOR: '1', DQLITE_ADDRESS: address, DQLITE_DIRECTORY: 'development-data' };
  const { code, stdout, stderr } = await run(t, process.execPath, args, { cwd, env, deadlineMs: 300_000 });
  assert.equal(code, 0, stdout + stderr);
}

async function runTests(t: TestContext, args: readonly string[], cwd = projectFrom(t, 'environments')): Promise<void> {
  await succeed(t, cwd, args);
  assert.deepEqual(
    readdirSync(cwd).filter(name => name.endsWith('-data')),
    ['test-data'],
  );
}

for (const [pool, args] of Object.entries(JEST_POOLS)) {
  for (const environment of ['node', 'jsdom'])
    test(`Jest works with ${pool} and ${environment}`, t => runTests(t, [...args, `--env=${environment}`]));
}

for (const pool of ['forks', 'threads', 'vmForks', 'vmThreads']) {
  for (const environment of ['node', 'jsdom', 'happy-dom', 'edge-runtime']) {
    test(`Vitest works with ${pool} and ${environment}`, t =>
      runTests(t, [...VITEST, `--pool=${pool}`, `--environment=${environment}`]));
  }
}

test('the test files of a Jest worker share a node only if they name the same directory', async t => {
  const cwd = projectFrom(t, 'environments');
  copyFileSync(path.join(cwd, 'directory.test.js'), path.join(cwd, 'second-directory.test.js'));
  await runTests(t, [...JEST, '--runInBand', 'directory.test'], cwd);
});

test('the ORM adapters compile and run in a CommonJS TypeScript project', async t => {
  const cwd = projectFrom(t, 'commonjs');
  const schema = readFileSync(path.join(CLIENTS, 'schema.prisma'), 'utf8');
  writeFileSync(path.join(cwd, 'schema.prisma'), schema.replace('"prisma-client-js"', '$&\n  output = "generated"'));
  await succeed(t, cwd, [tool('prisma/build/index.js'), 'generate', '--schema', 'schema.prisma']);
  const compilerOptions = { target: 'es2022', module: 'nodenext', strict: true, skipLibCheck: true, types: ['node'] };
  writeFileSync(path.join(cwd, 'tsconfig.json'), JSON.stringify({ compilerOptions, files: ['orms.cts'] }));
  await succeed(t, cwd, [path.join(ROOT, 'node_modules/typescript/bin/tsc'), '-p', cwd]);
  await succeed(t, cwd, ['-e', "require('./orms.cjs').main()"]);
  await succeed(t, cwd, JEST);
});
