/** Bugs in transactions that run in the application's thread (design rules, "Lock grants"). `file` is relative to `dist/src`. */

import type { Patch } from '../support/builds/patched-build.ts';

export interface GrantMutant {
  readonly what: string;
  /** They affect only granted transactions, so that the simulation's other clients cannot expose them. */
  readonly edits: readonly Patch[];
  /** A seed at which the search begins. It only saves time: other seeds find the bug too. */
  readonly seed: number;
  /** What the simulation must report. */
  readonly failure: RegExp;
}

const LEADER = 'core/engine/session/client-state';
const STALE_READ = /a read (?:sees up to|misses place) \d+, and \d+ was seen before it/;

export const GRANT_MUTANTS: readonly GrantMutant[] = [
  {
    what: 'a statement that has read uncommitted pages skips the row test',
    edits: [
      {
        file: 'core/engine/granted/transaction',
        find: 'early.allowsRead(statement, request, rows, seen)',
        replace: 'true',
      },
    ],
    seed: 1,
    failure: /was seen|was refused|, where \d+ was|and was at/,
  },
  {
    what: 'a transaction reads a page of its replica that is newer than the grant',
    edits: [
      {
        file: 'core/pages/granted-pages',
        find: 'this.#replica.readAt(this.#base, page,',
        replace: 'this.#replica.readAt({ ...this.#base, index: Infinity }, page,',
      },
    ],
    seed: 2,
    failure: /in part: |read up to \d+, (?:then|but)|and then counted|malformed/,
  },
  {
    what: 'a transaction reads a page of its replica that is older than the grant',
    edits: [{ file: 'core/pages/granted-pages', find: ' || reached < grant.index', replace: '' }],
    seed: 1,
    failure: new RegExp(`${STALE_READ.source}|in part: |not up to date|different result`),
  },
  {
    what: 'a deposed leader grants the lock',
    edits: [{ file: LEADER, find: "this.#grantProof === 'evidence'", replace: 'this.#grantProof !== undefined' }],
    seed: 2,
    failure: STALE_READ,
  },
  {
    what: 'a grant does not raise the lock barrier',
    edits: [
      {
        file: LEADER,
        find: 'this.database.barrier.raise();',
        replace: 'if (this.#grantProof === undefined) this.database.barrier.raise();',
      },
    ],
    seed: 1,
    failure: /while the holder of the lock wrote/,
  },
];
