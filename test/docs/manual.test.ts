/** The user manual stays short enough to read, and every page of it can be found. */

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { copiedFiles, NEST, NEXT, NUXT, SVELTEKIT } from '../support/docs/frameworks.ts';
import { ROOT } from '../support/paths.ts';

const read = (...parts: string[]): string => readFileSync(path.join(ROOT, ...parts), 'utf8');
const filesIn = (directory: string): string[] =>
  readdirSync(path.join(ROOT, directory), { recursive: true, encoding: 'utf8' }).map(file =>
    file.replaceAll('\\', '/'),
  );
const wordsIn = (pages: string[]): number =>
  pages.reduce((sum, page) => sum + read('docs', page).match(/\S+/g)!.length, 0);

const INDEX = read('docs/README.md');
const PAGES = filesIn('docs').filter(file => file.endsWith('.md') && !/^(?:internals|reference\/api)\b/.test(file));

test('the path to production has five pages, and fewer than 8,000 words', () => {
  const pages = [...INDEX.matchAll(/^\d\. \[.*?\]\((.*?)\)/gm)].map(([, page]) => page!);
  assert.equal(pages.length, 5);
  assert.ok(wordsIn(pages) < 8000, `${wordsIn(pages)} words`);
});

test('a framework needs at most 20 copied lines of code', () => {
  for (const framework of [NEXT, SVELTEKIT, NUXT, NEST]) {
    const lines = Object.values(copiedFiles(framework)).flatMap(text => text.split('\n'));
    const code = lines.filter(line => !/^\s*(?:\/\/|$)/.test(line));
    assert.ok(code.length <= 20, `${framework.fixture}: ${code.length} lines`);
  }
});

test('the index links to every other page', () => {
  const unlisted = PAGES.filter(page => !INDEX.includes(`](${page})`));
  assert.deepEqual(unlisted, ['README.md']);
});

test('the pages that messages, comments and deployment files name exist', () => {
  for (const directory of ['src', 'deploy']) {
    for (const file of filesIn(directory).filter(
      name => /\.\w+$|Dockerfile/.test(name) && !name.endsWith('socket.io'),
    )) {
      for (const [page] of read(directory, file).matchAll(/\bdocs\/[\w/-]+\.md/g))
        assert.ok(existsSync(path.join(ROOT, page)), `${directory}/${file}: ${page}`);
    }
  }
});

test('commands have no comments, which an interactive zsh passes as arguments', () => {
  for (const page of [...PAGES, '../README.md'])
    for (const [block] of read('docs', page).matchAll(/```(?:console|sh|bash)\n.*?```/gs))
      assert.doesNotMatch(block, /\s#\s/, page);
});

test('the manual and the design rules explain every reason for losing leadership', () => {
  const [, union] = /type StepDownReason =([^;]+);/.exec(read('src/core/raft/types.ts'))!;
  const reasons = union!.match(/(?<=\| ')[a-z-]+/g)!;
  for (const page of ['operations/troubleshooting.md', 'internals/design-rules/replica.md']) {
    const text = read('docs', page);
    assert.deepEqual(
      reasons.filter(reason => !text.includes(`\`${reason}\``)),
      [],
      page,
    );
  }
});
