/** Invalid command lines and requests for help: `usage.txt`. */

import assert from 'node:assert/strict';
import { accessSync, constants, readdirSync } from 'node:fs';
import { test } from 'node:test';
import { run } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { MAIN } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { playTranscript } from '../support/cli/transcript.ts';

/** The words of a command line; '' is an empty one. */
function words(line: string): string[] {
  return line === '(nothing)' ? [] : line.split(' ').map(word => (word === "''" ? '' : word));
}

test('usage errors name the option and exit with 2, help exits with 0', async t => {
  const cwd = temporaryDirectory(t);
  const commandLine = new CommandLine(t);
  await playTranscript('test/cli/usage.txt', async ([line]) => {
    const { code, stdout, stderr } = await commandLine.run(words(line!), { cwd });
    assert.deepEqual(readdirSync(cwd), [], `${line}: nothing was made`);
    if (code !== 2 || stdout !== '') return `exit ${code}\n${stdout}${stderr}`;
    const [what, ...rest] = stderr.split('\n\n');
    assert.match(rest.join('\n\n'), /^dqlite-node/, `${line}: the usage follows`);
    assert.ok(stderr.split('\n').length < 24, `${line}: what is wrong stays on the screen`);
    return `exit 2\n${what}`;
  });
});

test('the CLI reports that the Node.js version is too old', async t => {
  const pretence = "Object.defineProperty(process.versions, 'node', { value: '24.24.0' })";
  const args = ['--import', `data:text/javascript,${encodeURIComponent(pretence)}`, MAIN, '--help'];
  const { code, stdout, stderr } = await run(t, process.execPath, args);
  assert.deepEqual({ code, stdout }, { code: 1, stdout: '' });
  assert.match(stderr, /^dqlite-node: Node 26\.5 or newer is required, but this is Node 24\.24\.0/);
});

test('both entry points are executable', () => {
  for (const file of [MAIN, MAIN.replace('start.cjs', 'main.js')]) accessSync(file, constants.X_OK);
});
