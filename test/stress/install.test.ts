/**
 * Installs the package with npm into an empty directory, from a tarball and from a git URL. The quick start's cluster must run
 * as written, and so must an application with an embedded node. This needs a registry for the dependencies.
 */

import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { test, type TestContext } from 'node:test';
import { Child, run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { blocksOf, commandsOf } from '../support/docs/readme.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const INSTALL_MS = 600_000;
const DEADLINE_MS = 60_000;

const EMBEDDED = `
import { Node } from 'dqlite-node';
import { connect } from 'dqlite-node/client';
const node = await Node.start({ address: process.argv[2], directory: 'embedded' });
const db = await connect({ servers: [node.address], database: 'app.db' });
console.log(await db.sql\`SELECT 'it works' AS answer\`);
await db.close();
await node.close();
`;

async function succeeds(t: TestContext, cwd: string, program: string, ...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await run(t, program, args, { cwd, deadlineMs: INSTALL_MS });
  assert.equal(code, 0, `${program} ${args.join(' ')}\n${stderr}`);
  return stdout;
}

/** Clones this commit, so that the build does not affect other tests. */
async function cloned(t: TestContext): Promise<string> {
  const folder = path.join(temporaryDirectory(t), 'dqlite-node');
  await succeeds(t, ROOT, 'git', 'clone', '--quiet', ROOT, folder);
  return folder;
}

/** Runs the examples of the README and the quick start, up to and including the client of the first cluster. */
async function playFirstCluster(t: TestContext, cwd: string): Promise<void> {
  const ports = new Map<string, number>();
  const all = ['README.md', 'docs/quick-start.md'].flatMap(name => blocksOf(name));
  const blocks = all.slice(0, all.findIndex(({ text }) => text.includes("from 'dqlite-node/client'")) + 1);
  assert.ok(blocks.length > 0, 'the quick start has no client example');
  for (const [address] of blocks
    .map(({ text }) => text)
    .join('')
    .matchAll(/127\.0\.0\.1:\d+/g)) {
    if (!ports.has(address)) ports.set(address, await freePort());
  }
  const mapped = (text: string): string =>
    text.replaceAll(/127\.0\.0\.1:\d+/g, address => `127.0.0.1:${ports.get(address)}`);
  const npx = path.join(cwd, 'node_modules/.bin/dqlite-node');
  let printed = '';
  for (const block of blocks) {
    if (block.language === 'text') assert.equal(printed, block.text, block.where);
    if (block.language === 'ts') {
      const wanted = [...block.text.matchAll(/console\.log\(.*\); \/\/ (.*)$/gm)]
        .map(([, text]) => `${text}\n`)
        .join('');
      writeFileSync(path.join(cwd, 'program.mjs'), mapped(block.text).replaceAll(/<\{[^>]*\}>/g, ''));
      assert.equal(await succeeds(t, cwd, process.execPath, 'program.mjs'), wanted, block.where);
    }
    if (block.language !== 'sh') continue;
    for (const [program, name, ...words] of commandsOf(block)) {
      assert.deepEqual([program, name], ['npx', 'dqlite-node'], block.where);
      const args = words.map(mapped);
      const target = args.at(-2) === '>' ? args.splice(-2)[1] : undefined;
      if (args[0] === 'serve') await new Child(t, npx, args, { cwd }).line(/^ready /, DEADLINE_MS);
      else printed = await succeeds(t, cwd, npx, ...args);
      if (target !== undefined) writeFileSync(path.join(cwd, target), printed, { mode: 0o600 });
    }
  }
}

const SOURCES: Readonly<Record<string, (t: TestContext) => Promise<string>>> = {
  'a packed file': async t => {
    const clone = await cloned(t);
    symlinkSync(path.join(ROOT, 'node_modules'), path.join(clone, 'node_modules'));
    await succeeds(t, clone, 'npm', 'pack', '--silent');
    return path.join(
      clone,
      readdirSync(clone).find(name => name.endsWith('.tgz'))!,
    );
  },
  'a git URL': async t => `git+${pathToFileURL(await cloned(t)).href}`,
};

for (const [name, prepare] of Object.entries(SOURCES)) {
  test(`npm install from ${name} works in an empty directory`, async t => {
    const source = await prepare(t);
    const project = path.join(temporaryDirectory(t), 'my-project');
    mkdirSync(project);
    await succeeds(t, project, 'npm', 'install', '--no-audit', '--no-fund', source);
    await playFirstCluster(t, project);
    writeFileSync(path.join(project, 'embedded.mjs'), EMBEDDED);
    const answer = await succeeds(t, project, process.execPath, 'embedded.mjs', `127.0.0.1:${await freePort()}`);
    assert.equal(answer, "[ { answer: 'it works' } ]\n");
  });
}
