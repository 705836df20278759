/** The test runner and the search report every way in which a test can fail. */

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Search, type SearchKind } from '../scripts/search/search.ts';
import { batchesOf } from '../scripts/test/batches.ts';
import { mayReadMarkdown } from '../scripts/test/markdown-readers.ts';
import { runTestProcess, testFileArguments } from '../scripts/test/process.ts';
import { failUnlistedSkips } from '../scripts/test/skips.ts';
import { allTestFiles } from '../scripts/test/suites.ts';
import { patchedBuild } from './support/builds/patched-build.ts';
import { run } from './support/child.ts';
import { ROOT } from './support/paths.ts';
import { isAlive } from './support/supervision/machine.ts';
import { temporaryDirectory, type Scope } from './support/temporary.ts';
import { DEADLINE_MS, until } from './support/wait.ts';
import { fullTest } from './support/gate.ts';

/** Runs one test file, or several as a batch. */
function runSource(scope: Scope, sources: string | string[], { limitMs = DEADLINE_MS, env = {} } = {}) {
  const files = [sources].flat().map(source => {
    const file = path.join(temporaryDirectory(scope), 'case.mjs');
    writeFileSync(file, `import { after, describe, test } from 'node:test';\n${source}`);
    return file;
  });
  return runTestProcess({ label: 'case', args: testFileArguments(...files), env, limitMs });
}

test('counts each test once, also after output without a line break', async t => {
  const source = `test('a', () => { process.stdout.write('text'); });
    describe('suite', () => { test('b', () => {}); test('c', () => { throw new Error('wrong'); }); });`;
  const { passed, failures, output } = await runSource(t, source);
  assert.deepEqual([passed, failures.map(({ name }) => name), output], [2, ['c'], 'text']);
  assert.match(failures[0]!.detail, /^Error: wrong/);
});

test('the gate counts the tests and repetitions that it defers, and other runs defer nothing', async t => {
  const source = `import { fullTest, gateTestIf, repetitions } from '${new URL('support/gate.js', import.meta.url).href}';
    fullTest('a', () => {});
    for (const isInGate of [true, false]) gateTestIf(isInGate)('b', () => {});
    for (let left = repetitions(5, { gate: 2 }); left > 0; left--) test('c', () => {});`;
  const gate = await runSource(t, source, { env: { GATE: '1' } });
  assert.deepEqual([gate.passed, gate.skips, gate.deferred], [3, [], { tests: 2, repetitions: 3 }]);
  const full = await runSource(t, source, { env: { GATE: '' } });
  assert.deepEqual([full.passed, full.deferred], [8, { tests: 0, repetitions: 0 }]);
});

const FAILURES = {
  'has no tests': '',
  'throws while loading': "throw new Error('wrong');",
  'fails in its last hook': "test('a', () => {}); after(() => { throw new Error('wrong'); });",
  'throws after its tests': "test('a', () => { setTimeout(() => { throw new Error('wrong'); }, 10); });",
  'is killed': "test('a', () => { process.kill(process.pid, 'SIGKILL'); });",
  'exits with 0 during a test': "test('a', () => process.exit(0));",
};

for (const [what, source] of Object.entries(FAILURES)) {
  test(`a file fails if it ${what}`, async t => {
    assert.notDeepEqual((await runSource(t, source)).failures, []);
  });

  test(`a batch fails if one of its files ${what}`, async t => {
    const passing = "test('b', () => {});";
    assert.notDeepEqual((await runSource(t, [source, passing])).failures, []);
    assert.notDeepEqual((await runSource(t, [passing, source])).failures, []);
  });
}

test('a file fails if it awaits a promise that never settles', async t => {
  // Some versions of Node.js cancel the test, and others wait.
  const { failures } = await runSource(t, "test('a', () => new Promise(() => {}));", { limitMs: 5000 });
  assert.notDeepEqual(failures, []);
});

test('a batch loads each file after the last hook of the previous one, also after a failure', async t => {
  const source = `console.log('load'); after(() => console.log('after')); await new Promise(setImmediate);
    test('a', () => console.log('test'));`;
  const { passed, failures, output } = await runSource(t, [source, FAILURES['throws while loading'], source]);
  assert.deepEqual([passed, failures.length, output], [2, 1, 'load\ntest\nafter\n'.repeat(2)]);
});

test('the batches contain every file once', () => {
  const files = allTestFiles();
  const batches = batchesOf(files);
  assert.deepEqual(batches.flat().sort(), files);
  assert.ok(batches.length < files.length);
});

test('the time limit ends an endless loop and a leaked timer', async t => {
  for (const body of ['for (;;);', 'setInterval(() => {}, 1000);']) {
    const source = `process.on('SIGTERM', () => {}); test('a', () => { ${body} });`;
    const { failures } = await runSource(t, source, { limitMs: 1000 });
    assert.match(failures[0]!.detail, /^killed at the time limit of 1 s/);
  }
});

test('a file may exceed the time limit while its tests keep finishing', async t => {
  const source =
    'for (let i = 0; i < 60; i++) test(String(i), () => new Promise(resolve => setTimeout(resolve, 100)));';
  const { passed, failures } = await runSource(t, source, { limitMs: 5000 });
  assert.deepEqual([passed, failures], [60, []]);
});

test('kills the processes that a file leaves behind', { skip: process.platform !== 'linux' }, async t => {
  const source = `import { spawn } from 'node:child_process';
    test('a', t => { const child = spawn('sleep', ['600'], { stdio: 'ignore' }); child.unref(); t.diagnostic(String(child.pid)); });`;
  const pid = Number((await runSource(t, source)).diagnostics[0]);
  assert.ok(pid > 0);
  await until(() => !isAlive(pid), 'the process is killed');
});

test('a skip is a failure unless its file and reason are listed', async t => {
  const source = `test('listed', { skip: 'requires Windows' }, () => {});
    test('at run time', t => t.skip('no browser'));
    test('todo', { todo: true }, () => {});
    describe('suite', { skip: true }, () => test('inner', () => {}));
    test('not skipped', { skip: false }, () => {});`;
  const result = await runSource(t, source);
  const failedIn = (file: string) => failUnlistedSkips(file, result).failures.map(({ name }) => name);
  assert.deepEqual(failedIn('test/node/cluster/portable.test.ts'), ['at run time', 'todo', 'suite']);
  assert.deepEqual(failedIn('test/other.test.ts'), ['listed', 'at run time', 'todo', 'suite']);
});

test('no test is marked as the only one, which would silently omit the others of its file', () => {
  const marker = /\b(?:test|it|describe|suite)\.only\b|\bonly: +true/;
  assert.deepEqual(
    allTestFiles().filter(file => marker.test(readFileSync(path.join(ROOT, file), 'utf8'))),
    [],
  );
});

test('property tests draw the same values in each run, and other values for another SEED', async t => {
  const source = `import { fc } from '${pathToFileURL(path.join(ROOT, 'dist/test/support/fast-check.js')).href}';
    test('a', t => fc.assert(fc.property(fc.nat(), n => t.diagnostic(String(n)))));`;
  const values = async (SEED: string) => (await runSource(t, source, { env: { SEED } })).diagnostics;
  const byDefault = await values('');
  assert.deepEqual(await values(''), byDefault);
  assert.notDeepEqual(await values('2'), byDefault);
});

test('a resumed run repeats only the files that have not passed', async t => {
  const root = patchedBuild(t, [{ file: 'base/lib/version', find: 'VERSION = ', replace: "VERSION = 'x' + " }]);
  const journal = path.join(temporaryDirectory(t), 'journal');
  const args = [path.join(root, 'dist/scripts/test.js'), 'unit', '--resume', journal, 'lib/version', 'lib/small-bytes'];
  const first = await run(t, process.execPath, args);
  const second = await run(t, process.execPath, args);
  assert.deepEqual([first.code, second.code], [1, 1]);
  assert.match(first.stdout, /small-bytes/);
  assert.doesNotMatch(second.stdout, /small-bytes/);
  const totals = /^[1-9]\d* passed, 1 failed, 0 skipped$/m;
  assert.equal(totals.exec(second.stdout)![0], totals.exec(first.stdout)![0]);
  assert.match((await run(t, process.execPath, [...args, '--strict'])).stdout, /small-bytes/);
});

test('an edit of the docs repeats only the files that read them', async t => {
  const journal = path.join(temporaryDirectory(t), 'journal');
  const args = [path.join(ROOT, 'dist/scripts/test.js'), 'unit', '--resume', journal, 'lib/version', 'docs/headline'];
  const filesRunWith = async (hash: string) =>
    (await run(t, process.execPath, [...args, '--docs-hash', hash])).stdout.match(/[\w-]+(?=\.test\.ts)/g)?.sort();
  assert.deepEqual(await filesRunWith('a'), ['headline-figures', 'version']);
  assert.deepEqual(await filesRunWith('a'), undefined);
  assert.deepEqual(await filesRunWith('b'), ['headline-figures']);
});

test('a test also reads Markdown through its helpers', () => {
  assert.ok(mayReadMarkdown('test/operations/operations.test.ts'));
});

test('CI runs on the major version of Node.js that the image has', () => {
  const read = (file: string) => readFileSync(path.join(ROOT, file), 'utf8');
  assert.equal(
    /^NODE_VERSION=(\d+)\./m.exec(read('.ci/run'))![1],
    /^FROM node:(\d+)/m.exec(read('deploy/Dockerfile'))![1],
  );
});

test('the search continues after a failure, and gives each batch new seeds', async () => {
  const failure = { command: 'command', summary: 'summary', log: 'log' };
  const kind: SearchKind = { name: 'a', unit: 'seeds', weight: 1, run: async () => ({ passed: 1, failure }) };
  const failedSeeds: number[] = [];
  const onFailure = (_failure: unknown, _kind: string, seed: number): void => void failedSeeds.push(seed);
  const search = new Search([kind], { firstSeed: 7, durationMs: 300, jobs: 2, onFailure });
  await search.run();
  assert.ok(failedSeeds.length > 2);
  assert.equal(new Set(failedSeeds).size, search.tallies[0]!.failed);
});

fullTest('the search finds a planted bug, keeps it, and prints a command that reproduces it', async t => {
  const find = 'export class Raft {';
  const root = patchedBuild(t, [{ file: 'core/raft/raft', find, replace: `${find} bug = plantedBug;` }]);
  const script = (name: string, args: string) =>
    run(t, process.execPath, [path.join(root, `dist/scripts/${name}.js`), ...args.split(' ')]);
  const { code, stdout } = await script('search', '--minutes 0 --kind node');
  assert.equal(code, 1);
  assert.match(stdout, /^node \(seeds\) +0 +1 /m);
  const [, args, log] = /reproduce: npm run sim -- (.*)\n {2}log: (.*)/.exec(stdout)!;
  assert.match(readFileSync(path.join(root, log!), 'utf8'), /plantedBug/);
  assert.match((await script('sim', args!)).stderr, /plantedBug/);
});
