/** The examples of docs/guides/jobs.md run as printed. */

import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { writeExamples } from '../../support/builds/packages.ts';
import { Child, run } from '../../support/child.ts';
import { blocksOf } from '../../support/docs/readme.ts';
import { ROOT } from '../../support/paths.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { DEADLINE_MS } from '../../support/wait.ts';

const GUIDE = 'docs/guides/jobs.md';

function createProject(t: TestContext): string {
  const cwd = temporaryDirectory(t);
  for (const directory of ['node_modules', 'migrations']) mkdirSync(path.join(cwd, directory));
  symlinkSync(ROOT, path.join(cwd, 'node_modules/dqlite-node'));
  writeFileSync(
    path.join(cwd, 'migrations/1_user.sql'),
    'CREATE TABLE user (id INTEGER PRIMARY KEY, email TEXT); CREATE TABLE credit (user_id, cents)',
  );
  writeFileSync(path.join(cwd, 'email.mjs'), 'export const sendEmail = to => console.log(`sent to ${to}`);');
  writeExamples(cwd, GUIDE);
  return cwd;
}

async function runScript(t: TestContext, cwd: string, file: string, text?: string): Promise<void> {
  if (text !== undefined) writeFileSync(path.join(cwd, file), text);
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const { code, stdout, stderr } = await run(t, process.execPath, [file], { cwd, env, deadlineMs: DEADLINE_MS });
  assert.equal(code, 0, stdout + stderr);
}

test('the service sends the email of a sign-up, and exits on SIGTERM', async t => {
  const cwd = createProject(t);
  const script = `import { embed } from 'dqlite-node'; import { signUp } from './signup.mjs';
    const database = embed({ database: 'app.db', migrations: 'migrations', development: true });
    await database.start(); await signUp(database.client, 'ada@example.com'); await database.stop();`;
  await runScript(t, cwd, 'seed.mjs', script);
  const service = new Child(t, process.execPath, ['service.mjs', '--dev'], { cwd });
  await service.line(/^sent to ada@example.com$/, DEADLINE_MS);
  service.signal('SIGTERM');
  assert.deepEqual(await service.end(DEADLINE_MS), { code: 0, signal: null });
});

test('the test and the snippets of the guide run', async t => {
  const cwd = createProject(t);
  await runScript(t, cwd, 'signup.test.mjs');
  const snippets = blocksOf(GUIDE).filter(({ language, text }) => language === 'js' && !text.startsWith('// '));
  const script = `import assert from 'node:assert/strict'; import { defineQueue } from 'dqlite-node/jobs';
    import { createTestDatabase } from 'dqlite-node/testing'; import { welcome } from './signup.mjs';
    await using db = await createTestDatabase({ migrations: 'migrations' });
    const handler = () => {};
    ${snippets.map(({ text }) => `{ ${text}\nif (typeof worker === 'object') await worker.stop(); }`).join('\n')}
    assert.deepEqual((await welcome.list(db)).map(({ payload }) => payload.userId), [4, 3, 1]);`;
  await runScript(t, cwd, 'snippets.mjs', script);
});
