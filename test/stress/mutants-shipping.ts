/**
 * Bugs in the paths of the synchronous driver, moved writes, early responses and page deltas, which the cluster simulation must
 * find without their regression tests. `file` is relative to `dist/src`.
 */

import type { Patch } from '../support/builds/patched-build.ts';

export interface SimulatedMutant {
  readonly what: string;
  readonly edits: readonly Patch[];
  /** A seed at which the search begins. It only saves time: other seeds find the bug too. */
  readonly seed: number;
  /** The bug is in code that only runs when statements move to other threads. */
  readonly onRunners?: true;
  /** What the simulation must report. */
  readonly failure: RegExp;
}

const TRUSTS_OWN_NODE = [
  {
    file: 'drivers/sync/thread/node-replica',
    find: 'get member()',
    replace: 'get isLeader() { return this.#node.isLeader; } get member()',
  },
  {
    file: 'drivers/sync/thread/freshness',
    find: 'const needed = index ??',
    replace: 'const needed = this.#replica.isLeader ? 0 : index ??',
  },
];

const ACCEPTS_ANY_BASE = {
  file: 'core/engine/session/shipped-pages',
  find: 'Infinity : database.changedIndex',
  replace: 'Infinity : 0',
};

/** Otherwise that path would expose a missing check too. */
const NEVER_SHIPS_AGAIN = {
  file: 'drivers/sync/thread/shipped-transactions',
  find: 'if (!session.isDqliteNode)',
  replace: 'if (true)',
};

export const IGNORES_PAGES: Patch = {
  file: 'core/sqlite/main-file',
  find: 'page === 1 || version <= this.newestSeenVersion',
  replace: 'true',
};

export const IGNORES_ROWS: Patch = {
  file: 'core/engine/database/shadow',
  find: 'shadowRows !== undefined && sameRows(rows, shadowRows)',
  replace: 'true',
};

export const SKIPS_BARRIER: Patch = {
  file: 'core/engine/session/client-state',
  find: 'this.database.barrier.raise();',
  replace: '',
};

const VIOLATION = /Violation: /;

export const SHIPPING_MUTANTS: readonly SimulatedMutant[] = [
  {
    what: 'a lock holder is answered from uncommitted pages',
    edits: [IGNORES_PAGES],
    seed: 1,
    failure: VIOLATION,
  },
  {
    what: 'a read skips the lock barrier',
    edits: [SKIPS_BARRIER],
    seed: 1,
    failure: /Violation: .* while the holder of the lock wrote/,
  },
  { what: 'a shadow connection accepts any rows', edits: [IGNORES_ROWS], seed: 1, failure: VIOLATION },
  {
    what: 'pages are built on a node that believes it leads, and the leader does not check their base',
    edits: [...TRUSTS_OWN_NODE, ACCEPTS_ANY_BASE, NEVER_SHIPS_AGAIN],
    seed: 76,
    failure: VIOLATION,
  },
  {
    what: 'the driver reads from a node that believes it leads',
    edits: TRUSTS_OWN_NODE,
    seed: 76,
    failure: VIOLATION,
  },
  {
    what: 'a read skips its confirmation',
    edits: [
      {
        file: 'drivers/sync/thread/read-confirmer',
        find: 'await this.#readIndex(replica.member, waitMs)',
        replace: '0',
      },
    ],
    seed: 1,
    failure: VIOLATION,
  },
  {
    what: 'the next leader accepts pages although others have written since their base',
    edits: [ACCEPTS_ANY_BASE],
    seed: 1,
    failure: VIOLATION,
  },
  {
    what: 'a moved transaction that loses leadership rolls back a closed connection',
    edits: [
      {
        file: 'core/engine/session/moved-transaction',
        find: 'this.#running.response.failOnRunner(reply);',
        replace:
          '{ if (!client.isClosed) client.rollBack(reply.message); this.#running.response.failOnRunner(reply); }',
      },
    ],
    seed: 29,
    onRunners: true,
    failure: /TypeError: Cannot read properties of undefined \(reading 'rollBack'\)/,
  },
  {
    what: 'followers keep no commit receipts',
    edits: [
      { file: 'core/engine/engine', find: 'this.receipts.add(database.key, index, command.receipts);', replace: '' },
    ],
    seed: 20,
    failure: VIOLATION,
  },
  {
    what: 'the leader reports an outcome before it has committed what it has executed',
    edits: [
      {
        file: 'core/server/driver-requests',
        find: 'database.whenSendable(database.store.newest, false, error => {',
        replace: '(answer => answer())(error => {',
      },
    ],
    seed: 12,
    failure: VIOLATION,
  },
  {
    what: 'the rest of a script does not run after a failover',
    edits: [{ file: 'drivers/sync/thread/leader-link', find: 'tail === 0 ?', replace: 'true ?' }],
    seed: 12,
    failure: VIOLATION,
  },
  {
    what: 'a follower uses a wrong base of a page delta without verifying the result',
    edits: [{ file: 'core/peers/protocol/deltas', find: 'crc32(data) !== checksum', replace: 'false' }],
    seed: 2,
    failure: VIOLATION,
  },
  {
    what: 'a leader keeps the bases of page deltas when it reconnects',
    edits: [{ file: 'core/peers/peer-link', find: 'this.#bases = new BasePages();', replace: '' }],
    seed: 3,
    failure: /Violation: .*a page delta failed verification/,
  },
];
