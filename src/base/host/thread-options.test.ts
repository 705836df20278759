/** Which Node.js options a thread inherits. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { threadOptions } from './thread-options.ts';

const CASES: readonly (readonly [
  execArgv: string[],
  environment: string | undefined,
  expected: string[] | undefined,
])[] = [
  [[], undefined, undefined],
  [['--max-old-space-size=2000', '--conditions', 'dev'], '--no-warnings', undefined],
  [['--import', './a.mjs'], undefined, []],
  [
    ['--import=./a.mjs', '-r', './b.cjs', '--experimental_loader', 'c', '--conditions', 'dev'],
    '',
    ['--conditions="dev"'],
  ],
  [['--enable-source-maps'], '--require "./with \\"blank\\" b.cjs" -C dev', ['-C "dev"', '--enable-source-maps']],
  [['--input-type=module', '-e', 'a text of "words"', '--no-warnings'], undefined, ['--no-warnings']],
  [['--import', 'x'], '--disable-warning="a b\\\\c"', ['--disable-warning="a b\\\\c"']],
  // Without these modules, a thread does not find packages that Yarn keeps in archives.
  [[], '--require /x/.pnp.cjs --experimental-loader file:///x/.pnp.loader.mjs', undefined],
  [['--import', 'x'], '--require /x/.pnp.cjs', ['--require="/x/.pnp.cjs"']],
];

test('a worker thread inherits the process options, except those that load modules', () => {
  for (const [execArgv, environment, expected] of CASES) {
    const env = environment === undefined ? {} : { NODE_OPTIONS: environment };
    assert.deepEqual(threadOptions({ execArgv, env }), expected, `${execArgv.join(' ')} | ${environment}`);
  }
});

const PROGRAM = `
  import { nodejsHost } from ${JSON.stringify(new URL('./index.js', import.meta.url).href)};
  import { PROGRAM } from ${JSON.stringify(new URL('./threads.test.helpers.js', import.meta.url).href)};
  const alive = setInterval(() => {}, 1000);
  const thread = nodejsHost().threads.start(PROGRAM, {
    received: () => thread.stop(),
    ended: error => { clearInterval(alive); console.log('ended', error); },
  });
  thread.post({ kind: 'echo', what: 1 });`;

test('modules preloaded with --import, --require or NODE_OPTIONS are loaded only once', context => {
  const folder = mkdtempSync(path.join(tmpdir(), 'dqlite-node-options-'));
  context.after(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(path.join(folder, 'program.mjs'), PROGRAM);
  for (const name of ['a', 'b', 'c']) writeFileSync(path.join(folder, `${name}.cjs`), `console.log('${name}')`);
  // The title and the heap size are process-wide, so threads reject these options.
  const args = ['--title=x', '--max-old-space-size=500', '--import', './a.cjs', '--require', './b.cjs', 'program.mjs'];
  const env = { ...process.env, NODE_OPTIONS: '--require ./c.cjs --max-http-header-size=20000' };
  const { stdout, stderr } = spawnSync(process.execPath, args, { cwd: folder, env, encoding: 'utf8' });
  assert.deepEqual(stdout.trim().split('\n').toSorted(), ['a', 'b', 'c', 'ended undefined'], stderr);
});
