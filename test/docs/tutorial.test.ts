/** Follows docs/tutorial.md in a real shell. */

import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { blocksOf } from '../support/docs/readme.ts';
import { Runbook } from '../support/docs/runbook.ts';
import { ROOT } from '../support/paths.ts';
import { until } from '../support/wait.ts';

const TUTORIAL = 'docs/tutorial.md';

/** The first line of each source file in the tutorial is a comment with its name. */
function createProject(cwd: string): void {
  for (const name of ['migrations', 'node_modules']) mkdirSync(path.join(cwd, name));
  symlinkSync(ROOT, path.join(cwd, 'node_modules/dqlite-node'));
  for (const { text } of blocksOf(TUTORIAL).filter(({ language }) => language === 'js' || language === 'sql')) {
    writeFileSync(path.join(cwd, /^\S+ (\S+)/.exec(text)![1]!), text);
  }
}

test("the tutorial's commands work as documented", { skip: process.platform === 'win32' }, async t => {
  const book = await Runbook.open(t, TUTORIAL);
  createProject(book.cwd);
  const status = (): ReturnType<Runbook['run']> => book.run('npx dqlite-node status --json');
  const healthy = (): Promise<void> =>
    until(async () => {
      const { code, stdout } = await status();
      return code === 0 && stdout.match(/"role": "voter"/g)?.length === 3;
    }, 'three healthy voters');

  // The tutorial exports its variables only in a later step.
  const variables = { ...book.variables };
  for (const name of Object.keys(variables)) delete book.variables[name];
  const app = book.start('exec node app.mjs --dev');
  app.process.stdin.write('hello\n');
  await app.line(/^hello$/);
  assert.match(await book.play('sql app.db'), /^hello\nUsing the development node/);
  app.input('');
  assert.equal((await app.end()).code, 0);
  assert.doesNotMatch(app.stderr, /level=(warn|error)/);
  Object.assign(book.variables, variables);

  assert.match(await book.play('node --test'), /pass 1\b/);
  await book.play('serve');
  await book.play('bootstrap');
  await healthy();
  const leader = /^leader +(\S+),/m.exec(await book.play('status'))![1]!;
  for (const step of ['migrate', 'buy tea', 'verify', 'restore', 'check.db']) await book.play(step);

  const number = 1 + book.variables['DQLITE_SERVERS']!.split(',').indexOf(leader);
  await book.stop('SIGKILL', [`data/node${number}`]);
  await book.play('call Ada');
  assert.equal((await status()).code, 1);
  await book.restart(`data/node${number}`);
  await healthy();

  await book.play('DELETE');
  book.variables['ENTRY'] = /^entry (\d+)/.exec(await book.play('history'))![1]!;
  await book.play('undo');
  await book.play('relax');
  assert.deepEqual(book.remaining, []);
});
