/** Bugs that make a healthy cluster lose data or its backup. The health simulation alone must find each one. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { findFailingSeed } from '../support/builds/failing-seed.ts';
import { assertPatchesApply, type Patch } from '../support/builds/patched-build.ts';

const SEEDS = 200;

interface Mutant {
  readonly patches: readonly Patch[];
  /** The search draws only this accident, to save time. */
  readonly accident: string;
  readonly violation: RegExp;
  /** Where the search starts. A seed that is known to find the bug saves time. */
  readonly seed: number;
}

const LOST_DATA = /healthy, but (?:a restart|n\d restarts|a query|the cluster|the restarted)/;
const LOST_HISTORY = /healthy, but a restore to /;

const MUTANTS: Readonly<Record<string, Mutant>> = {
  'the pool reuses a connection that is in a transaction': {
    patches: [
      { file: 'client/client', find: " || impliedTransactionStatus(plan, 'idle', true) === 'open'", replace: '' },
      { file: 'client/pool/pool', find: 'if (!session.isIdle)', replace: 'if (false)' },
      { file: 'client/query/statement-dispatcher', find: 'if (!session.isIdle &&', replace: 'if (false &&' },
    ],
    accident: 'a script leaves its transaction open',
    violation: LOST_DATA,
    seed: 1,
  },
  'a former leader keeps the schema of a deleted database': {
    patches: [
      { file: 'core/engine/database/changes', find: 'this.#store.beginSchemaGeneration();', replace: '' },
      { file: 'core/engine/database/database', find: 'isDeletion || store.size === 1', replace: 'isDeletion' },
    ],
    accident: 'the database is deleted and loaded again',
    violation: /healthy, but .* is missing the rows|no such table/,
    seed: 10,
  },
  'a removed page file goes unnoticed': {
    patches: [{ file: 'core/log/page-storage', find: '!(await this.#file.isInPlace())', replace: 'false' }],
    accident: 'files are removed',
    violation: LOST_DATA,
    seed: 113,
  },
  'a removed segment or snapshot goes unnoticed': {
    patches: [
      { file: 'core/log/watched-files', find: '!matchesExpected(expected, stamps.get(name));', replace: 'false;' },
    ],
    accident: 'files are removed',
    violation: LOST_DATA,
    seed: 1,
  },
  'a failed startup erases the page file': {
    patches: [
      { file: 'core/log/load-directory', find: 'const checked = isEmptied ?', replace: 'const checked = false ?' },
    ],
    accident: 'a node is started without its snapshots',
    violation: /a refused start has changed|healthy, but/,
    seed: 2,
  },
  'an archive without a base snapshot, or with a gap, counts as restorable': {
    patches: [
      { file: 'recovery/archive/write/restore-check', find: 'if (gap === undefined) {', replace: 'if (true) {' },
    ],
    accident: 'archived objects are removed',
    violation: /healthy, but a restore/,
    seed: 32,
  },
  'a restart during an archive outage drops the unarchived entries': {
    patches: [
      {
        file: 'core/replica/snapshots',
        find: 'isStopped ? this.#loop.firstIndexForArchive()',
        replace: 'isStopped ? undefined',
      },
      {
        file: 'core/replica/snapshots',
        find: 'if ((this.#loop.firstIndexForArchive() ?? Infinity) <=',
        replace: 'if (!this.#loop.isStopped && (this.#loop.firstIndexForArchive() ?? Infinity) <=',
      },
    ],
    accident: 'all nodes restart during an archive outage',
    violation: LOST_HISTORY,
    seed: 5,
  },
  'the archive keys are not re-encrypted after a secret rotation': {
    patches: [
      { file: 'recovery/archive/archiver', find: 'this.#keyCheck = new KeyCheck(', replace: 'void new KeyCheck(' },
    ],
    accident: 'the secret is rotated',
    violation: /healthy, but a restore/,
    seed: 2,
  },
  'retention trusts the wall clock': {
    patches: [
      {
        file: 'recovery/archive/maintenance/retention-record',
        find: 'function elapsedMs(from, to) {',
        replace: 'function elapsedMs(from, to) { return Math.max(0, to.wallMs - from.wallMs);',
      },
    ],
    accident: 'a clock jumps',
    violation: LOST_HISTORY,
    seed: 2,
  },
  "an old image's clock hides the real history": {
    patches: [
      { file: 'recovery/archive/read/timeline-at', find: 'if (endMs <= beganMs ||', replace: 'return true; if (' },
    ],
    accident: 'an old image is started',
    violation: LOST_HISTORY,
    seed: 2,
  },
  'one member shortens the retention period': {
    patches: [
      {
        file: 'recovery/archive/maintenance/retention-record',
        find: 'Math.max(...Object',
        replace: 'Math.min(...Object',
      },
      { file: 'recovery/archive/maintenance/retention', find: 'assertBaseHasExpired(retained, record);', replace: '' },
    ],
    accident: 'a node runs with other flags',
    violation: LOST_HISTORY,
    seed: 9,
  },
  'an automatic restore prefers a clone': {
    patches: [
      {
        file: 'node/bootstrap/archive-check',
        find: 'const rival = successor ?? unrelated;',
        replace: 'const rival = successor;',
      },
    ],
    accident: 'a clone runs with the same settings',
    violation: /healthy, but an automatic restore/,
    seed: 2,
  },
  'the data directory is not checked for access': {
    patches: [{ file: 'node/rehearsal/start', find: '() => checkDirectory(parts)', replace: '() => {}' }],
    accident: 'files lose their permissions',
    violation: LOST_DATA,
    seed: 1,
  },
  'voters do not dial each other': {
    patches: [
      { file: 'node/rehearsal/leadership', find: '() => pingMember(host, peer, timeoutMs)', replace: '() => {}' },
    ],
    accident: 'a firewall separates the followers',
    violation: /healthy, but a write after a failover/,
    seed: 8,
  },
  'followers do not test the archive': {
    patches: [{ file: 'node/rehearsal/leadership', find: '() => archiver.rehearseWrite()', replace: '() => {}' }],
    accident: 'the followers lose write access to the archive',
    violation: /healthy, but archiving after a failover/,
    seed: 8,
  },
  'limits are not compared with the data': {
    patches: [{ file: 'node/rehearsal/leadership', find: 'maxDatabaseBytes === 0', replace: 'true' }],
    accident: 'the followers get a size limit that the data exceeds',
    violation: /healthy, but a write after a failover/,
    seed: 8,
  },
};

assertPatchesApply(Object.values(MUTANTS).flatMap(({ patches }) => patches));

describe('the health simulation detects injected bugs', { concurrency: 2 }, () => {
  for (const [what, mutant] of Object.entries(MUTANTS)) {
    test(`detects the injected bug: ${what}`, async t => {
      const failure = await findFailingSeed(t, mutant.patches, {
        simulation: ['health', 'simulateHealth'],
        options: { steps: 1, accident: mutant.accident },
        firstSeed: mutant.seed,
        seeds: SEEDS,
      });
      assert.match(failure, mutant.violation);
    });
  }
});
