/** Bugs in rowid sequences and pipelining, which the simulation of kind `optimistic` must find. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild, type Patch } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const SEQUENCES = 'core/engine/database/rowid-sequences';
const TRANSACTION = 'core/engine/session/optimistic-transaction';
const IGNORES_OVERWRITES: Patch = {
  file: 'core/sqlite/changed-rows',
  find: 'action !== ACTION_INSERT',
  replace: 'false',
};

const MUTANTS: Readonly<Record<string, readonly [failure: RegExp, ...patches: Patch[]]>> = {
  'a deleted AUTOINCREMENT id counts as free': [
    /id was used twice/,
    { file: 'core/sqlite/changed-rows', find: 'action === ACTION_DELETE || isMoved', replace: 'isMoved' },
  ],
  'a reserved id replaces a row': [
    /overwritten/,
    { file: SEQUENCES, find: 'insert.isFree(first) && ', replace: '' },
    // In other tables, this patch would cause another violation first.
    { ...IGNORES_OVERWRITES, replace: "action !== ACTION_INSERT && table !== 'item'" },
  ],
  'an unread id fills a gap': [/hides .* outbox/, { file: TRANSACTION, find: '!isSeen || ', replace: '' }],
  'a batch reads its id': [
    /hides .* mail/,
    { file: 'client/values/result', find: 'results.some(isLazy)', replace: 'false' },
  ],
  'a gap is filled after an update of the same full-text row': [
    /hides .* unsized_text_log/,
    { file: 'core/sqlite/changed-rows', find: 'connection.isIndexOnlyTable(table)', replace: 'false' },
  ],
  'a gap is filled in a queried table': [
    /hides .* ledger/,
    { file: TRANSACTION, find: '...statement.queriedTables, ', replace: '' },
  ],
  "a gap is filled below a trigger's row": [
    /hides .* job_log/,
    { file: TRANSACTION, find: ', ...unreserved', replace: '' },
  ],
  'a gap is filled after an update of the same row': [/hides .* history/, IGNORES_OVERWRITES],
  'a gap is filled with a newer value': [
    /newer subtotal/,
    { file: TRANSACTION, find: 'this.#hasNewChanges || isStale', replace: 'isStale' },
  ],
  'a statement commits behind OR ROLLBACK': [
    /items do not match|lost update/,
    { file: 'core/engine/session/client-state', find: ' && !this.prefersOptimistic', replace: '' },
  ],
};

assertPatchesApply(Object.values(MUTANTS).flatMap(([, ...patches]) => patches));

for (const [what, [failure, ...patches]] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const sim = path.join(patchedBuild(t, patches), 'dist/scripts/sim.js');
    const args = ['--kind', 'optimistic', '--seed', '1', '--runs', '10', '--bail'];
    const { stderr } = await run(t, process.execPath, [sim, ...args], { deadlineMs: 900_000 });
    t.diagnostic(stderr.split('\n')[0]!);
    assert.match(stderr, failure);
  });
}
