/** Bugs in the erasure of databases, which the tenant simulation must find. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const ERASER = 'core/replica/eraser';
const LEFT_IN_PAGES = /has the erased <marker \d+> in pages/;

const MUTANTS = [
  {
    what: 'unused slots keep their content',
    patch: { file: ERASER, find: 'await this.#wipe(log.pages);', replace: '' },
    failure: LEFT_IN_PAGES,
  },
  {
    what: 'an open database keeps its old base',
    patch: { file: ERASER, find: 'store.baseAt(store.committed).size > 0', replace: 'false' },
    failure: LEFT_IN_PAGES,
  },
  {
    what: 'the zeros are not synced',
    patch: {
      file: 'core/log/slot-wipe',
      find: "return 'more';\n        await pages.sync();",
      replace: "return 'more';",
    },
    failure: LEFT_IN_PAGES,
  },
  {
    what: 'the older snapshot stays',
    patch: { file: 'core/log/file-names', find: 'parsed.index < index', replace: 'false' },
    failure: /has the erased <marker/,
  },
  {
    what: 'the archive is not awaited',
    patch: { file: ERASER, find: '!this.#loop.pollArchive(index)', replace: 'false' },
    failure: /compacted before they were archived/,
  },
  {
    what: 'slots in use are overwritten',
    patch: {
      file: 'core/log/slot-wipe',
      find: 'const slots = this.#withheld;',
      replace: 'const slots = this.#withheld.map(slot => slot + 1);',
    },
    failure: /an erasure overwrites no slot that is in use/,
  },
  {
    what: 'writers can take the slots that are being overwritten',
    patch: { file: 'core/log/slot-wipe', find: 'return this.#withheld;', replace: 'return [];' },
    failure: /an erasure overwrites no slot that a writer can take/,
  },
];

assertPatchesApply(MUTANTS.map(({ patch }) => patch));

for (const { what, patch, failure } of MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const script = path.join(patchedBuild(t, [patch]), 'dist/scripts/sim.js');
    const args = [script, '--kind', 'tenants', '--seed', '1', '--runs', '40', '--bail'];
    const { stderr } = await run(t, process.execPath, args, { deadlineMs: 300_000 });
    t.diagnostic(stderr.split('\n')[0]!);
    assert.match(stderr, failure);
  });
}
