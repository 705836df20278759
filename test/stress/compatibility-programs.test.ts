/** Programs and commands in the guides of the last release run unchanged, and print what those guides say. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { LAST_RELEASE, lastReleaseDirectory } from '../support/builds/last-release.ts';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { play } from '../support/docs/play.ts';
import { blocksOf } from '../support/docs/readme.ts';

/** Each document uses the nodes and databases of the previous ones. */
const DOCUMENTS = ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'];

test('the examples in the guides of the last release still work', t => {
  const blocks = DOCUMENTS.flatMap(document => blocksOf(document, lastReleaseDirectory()));
  return play(t, { name: path.join('promises', LAST_RELEASE.version), server: '127.0.0.1:9010', blocks });
});

test('programs for the last release with embedded nodes and HTTPS servers still work', async t => {
  const env = { ...process.env, GUIDES: lastReleaseDirectory() };
  const file = path.join(ROOT, 'dist/test/docs/programs.test.js');
  // As a child of a test, Node would report to the parent's runner.
  const { code, stdout } = await run(t, process.execPath, [file], {
    env: { ...env, NODE_TEST_CONTEXT: undefined },
    deadlineMs: 300_000,
  });
  assert.equal(code, 0, stdout);
  assert.match(stdout, /pass [1-9]/);
});
