/** Plants bugs in a copy of the compiled archive, one at a time. The named test must notice each of them. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

/** The bug, its file in `src/recovery/archive`, the compiled code to replace, and the test that must fail. */
type Mutant = readonly [what: string, file: string, find: string, replace: string, test: string];

const TESTS = [
  'test/simulation/archive-maintenance',
  'test/simulation/archive-clocks',
  'test/simulation/archive-reading',
  'test/simulation/archive-pages',
  'src/recovery/archive/maintenance/merge-plan',
];
const CHAOS = 'under all faults at once';
const REPLAY = 'pages equal a full replay';
const MUTANTS: readonly Mutant[] = [
  [
    'merged source objects are removed after verifying only the index of their replacement',
    'maintenance/merger',
    "reader.run('verify', await reader.fetch(object.path), object)",
    '(await reader.readMergedIndex(object)).terms',
    CHAOS,
  ],
  ['a merged object replaces itself', 'maintenance/merge-plan', 'a.path > b.path', 'a.path >= b.path', 'crashes after'],
  [
    'a chunk is removed when only its beginning is merged',
    'maintenance/merge-plan',
    'gapsIn(slices, object.first, object.last).length === 0',
    'slices.length > 0',
    'never lose an entry',
  ],
  [
    'the newest merged chunk is removed too',
    'maintenance/merge-plan',
    'replacement !== newest',
    'true',
    'miss a merged object',
  ],
  ['a reader never repeats its listing', 'read/archived-log', 'await retry(error);', 'throw error;', 'a slow restore'],
  [
    'retention does not verify the base snapshot that it keeps',
    'maintenance/retention',
    'await checkSnapshot(reader, snapshot);',
    '',
    'damaged base snapshot',
  ],
  [
    'retention removes an object that has entries after the base snapshot',
    'maintenance/retention',
    '({ last }) => last <= index)',
    '({ first }) => first <= index + 1)',
    CHAOS,
  ],
  [
    'retention removes its base snapshot',
    'maintenance/retention',
    'if (taken < index)',
    'if (taken <= index)',
    'crashes after',
  ],
  [
    'retention trusts a clock that jumps',
    'maintenance/retention-record',
    'return to.monotonicMs - from.monotonicMs',
    'return to.wallMs - from.wallMs',
    'neither shortens nor stops',
  ],
  [
    'retention counts a jump across a restart',
    'maintenance/retention-record',
    'Math.abs(ms) <= MAX_HANDOVER_GAP_MS',
    'true',
    'moves the clock a year ahead',
  ],
  [
    'retention applies the shortest period',
    'maintenance/retention-record',
    'Math.max(...Object.values(days))',
    'Math.min(...Object.values(days))',
    'the longest period',
  ],
  [
    'a timeline is chosen by its date alone',
    'read/timeline-at',
    'if (endMs <= beganMs ||',
    'return true; if (',
    'machine image',
  ],
  [
    'retention downloads objects again before it retries a failed removal',
    'maintenance/retention',
    'await this.#remover.retry();',
    '',
    'repeatedly read',
  ],
  ['merging downloads before it retries', 'maintenance/merger', 'await this.#remover.retry();', '', 'repeatedly read'],
  [
    'a deposed leader begins a timeline',
    'archiver',
    'this.#options = options;',
    'this.#options = options; options.node.confirmLeadership = async () => true;',
    CHAOS,
  ],
  [
    'histories are compared by term alone',
    'write/history-check',
    'archived !== entryChecksum(entry)',
    'false',
    'in the same terms',
  ],
  [
    'a restore combines entries across a shrink',
    'format/merged-content',
    'database.boundaries.has(index)',
    'false',
    REPLAY,
  ],
  [
    'a range reader ignores that a database shrank',
    'read/indexed-database',
    'this.#truncations[middle].size < page',
    'false',
    'every page at every kind',
  ],
  ['a range reader never lists again', 'read/page-reader', 'isStale || this.#index', 'this.#index', 'merged again'],
  [
    'a range reader applies an unfinished transaction',
    'read/indexed-database',
    'this.#uncommittedEntries?.has(entry) !== true',
    'true',
    REPLAY,
  ],
  ['a range reader applies entries after the restore point', 'read/page-lookup', 'entry <= slice.last', 'true', REPLAY],
  [
    'a range reader lists a deleted database',
    'read/page-reader',
    'reader.#sizes.get(databaseKey) !== 0',
    'true',
    REPLAY,
  ],
  [
    'a range reader caches outdated neighboring pages from the snapshot',
    'read/page-lookup',
    'found.record === 0 && found.database === database',
    'true',
    'neighbors of a page',
  ],
  [
    'a range reader caches outdated neighboring pages from the log',
    'read/page-lookup',
    'index.blockOf(index.findRecord(database, page)) === block',
    'true',
    'neighbors of a page',
  ],
];

/** Bugs that an invariant must stop before they lose anything. */
const VIOLATIONS: readonly (readonly [invariant: string, file: string, find: string, replace: string])[] = [
  ['no entry is skipped without a reported gap', 'write/chunk-writer', 'this.#reportGap(first, index);', ''],
  [
    'a merge has all entries of its sources',
    'maintenance/merger',
    'reader.prefetched(slices,',
    'reader.prefetched(slices.slice(1),',
  ],
  [
    'a merge removes only what a verified object replaces',
    'maintenance/merge-plan',
    'a.path > b.path',
    'a.path >= b.path',
  ],
  [
    'retention removes nothing that a retained restore point needs',
    'maintenance/retention',
    'if (taken < index)',
    'if (taken <= index)',
  ],
  [
    'retention removes only expired restore points',
    'maintenance/retention-record',
    '* DAY_MS + RESTORE_GRACE_MS',
    '* HOUR_MS',
  ],
  [
    'an upload removes only unfinished base snapshots',
    'maintenance/snapshot-writer',
    'isSuperseded = true;',
    'await removeUnfinished(timeline, parts.map(part => path + part));',
  ],
  [
    'a base snapshot has all its parts',
    'maintenance/snapshot-writer',
    'assertPartsPrecede(number,',
    "if (kind === 'pages' && progress.name.index > 30) continue; assertPartsPrecede(number,",
  ],
];

assertPatchesApply(
  [...MUTANTS, ...VIOLATIONS].map(([, file, find, replace]) => ({ file: `recovery/archive/${file}`, find, replace })),
);

for (const [what, file, find, replace, name] of MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const folder = patchedBuild(t, [{ file: `recovery/archive/${file}`, find, replace }]);
    const tests = TESTS.map(tested => path.join(folder, `dist/${tested}.test.js`)).filter(tested =>
      readFileSync(tested, 'utf8').includes(name),
    );
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    const words = ['--test', '--test-reporter=tap', `--test-name-pattern=${name}`, ...tests];
    const { stdout } = await run(t, process.execPath, words, {
      env: { ...env, SEED: '1', SEEDS: '1' },
      deadlineMs: 300_000,
    });
    t.diagnostic(/^ *error: (?:\|-\n)?\s*(.*)/m.exec(stdout)?.[1] ?? 'no error');
    // A test that cannot even be loaded would fail under the name of its file.
    assert.match(stdout, new RegExp(`^\\s*not ok \\d+ - .*${name}`, 'm'));
  });
}

const VIOLATION_PROGRAM = 'dist/test/simulation/archive-violation-program.js';

for (const [invariant, file, find, replace] of VIOLATIONS) {
  test(`reports a violation, loses no restore point and keeps archiving: ${invariant}`, async t => {
    const folder = patchedBuild(t, [{ file: `recovery/archive/${file}`, find, replace }]);
    const program = path.join(folder, VIOLATION_PROGRAM);
    const tolerant = await run(t, process.execPath, [program, '--allow-violations']);
    assert.equal(tolerant.code, 0, tolerant.stderr);
    assert.match(tolerant.stdout, new RegExp(`^problem archive-invariant-violated: .*${invariant}`, 'm'));
    const strict = await run(t, process.execPath, [program]);
    assert.match(strict.stderr, new RegExp(`Violation: .*${invariant}`));
  });
}
