/** Bugs planted in a copy of the compiled package. The differential test must find each one by itself. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runRoute } from '../differential/run-route.ts';
import { assertPatchesApply, type Patch } from '../support/builds/patched-build.ts';
import { IGNORES_PAGES, IGNORES_ROWS, SKIPS_BARRIER } from './mutants-shipping.ts';

const SEEDS = 200;
const STATEMENTS = 'core/engine/session/optimistic-statements';
const OPTIMISTIC = 'core/engine/session/optimistic-transaction';

/** Like a client of 0.6.0, which asks for the transaction status by sending BEGIN. */
const PROBING_CLIENT: Patch = {
  file: 'client/transport/session',
  find: 'this.#transactionStatus ?? (await this.#probeTransaction',
  replace: '(await this.#probeTransaction',
};

interface Mutant extends Patch {
  readonly route: string;
  /** Where the search starts. A seed that is known to find the bug saves time. */
  readonly seed?: number;
  readonly client?: Patch;
}

const MUTANTS: Readonly<Record<string, Mutant>> = {
  'a long read misses the writes of its optimistic transaction': {
    route: 'optimistic-read-handover',
    seed: 6,
    file: STATEMENTS,
    find: 'client.transaction.mayHaveWritten = true;\n            if (outcome.error',
    replace: 'if (outcome.error',
  },
  'a transaction continues without its writes after a long write failed to get the lock': {
    route: 'optimistic-handover',
    seed: 4,
    file: OPTIMISTIC,
    find: 'this.#replayFromVersion !== undefined || !RECORDABLE_KINDS',
    replace: '!RECORDABLE_KINDS',
  },
  'the replay loses a temporary table': {
    route: 'optimistic',
    seed: 15,
    file: STATEMENTS,
    find: 'isRead(statement) && !transaction.hasWritten',
    replace: '!statement.needsLock && !transaction.hasWritten',
  },
  'the replay ignores the settings of the connection': {
    route: 'optimistic',
    seed: 1,
    file: OPTIMISTIC,
    find: 'hasConnectionState || this.#usesConnectionState',
    replace: 'this.#usesConnectionState',
  },
  'a rowid that the application has read is not the one that commits': {
    route: 'optimistic',
    seed: 9,
    file: OPTIMISTIC,
    find: '!this.rowids.isPinned(recorded)',
    replace: 'true',
  },
  'the client does not learn a reassigned rowid': {
    route: 'optimistic',
    seed: 11,
    file: 'client/transport/session',
    find: 'ids?.settle(newRowids);',
    replace: 'ids?.settle([]);',
  },
  'a caught error takes the write lock': {
    route: 'optimistic',
    file: STATEMENTS,
    find: "kind === 'begin' ? nestedBegin()",
    replace: 'false ? nestedBegin()',
    client: PROBING_CLIENT,
  },
  'a transaction loses its savepoints when it moves to a runner': {
    route: 'moved-transactions',
    file: 'core/engine/runners/replay',
    find: 'return isSavepoint || ',
    replace: 'return ',
  },
  'a transaction loses its writes when it returns from a runner': {
    route: 'moved-transactions',
    file: 'core/engine/session/moved-transaction',
    find: 'client.record.addBatch(recorded, job);',
    replace: ';',
  },
  'a lazy transaction takes no lock for a read': {
    route: 'lazy',
    file: 'core/engine/session/session',
    find: "encodeUtf8('BEGIN IMMEDIATE')",
    replace: "encodeUtf8('BEGIN')",
  },
  'a lock holder is answered from uncommitted pages': { route: 'early-responses', seed: 5, ...IGNORES_PAGES },
  'the row test ignores the number of changed rows': {
    route: 'early-responses',
    seed: 14,
    file: 'core/engine/session/early-responses',
    find: 'shadow.changes !== client.changes',
    replace: 'false',
  },
  'a real statement may read only cached pages': {
    route: 'prefetch',
    file: 'core/engine/database/shadow',
    find: 'sqlite.vfs.mayReadPage = undefined;',
    replace: 'if (this.#missingPage === undefined) sqlite.vfs.mayReadPage = undefined;',
  },
  "a trial run changes the client's counters": {
    route: 'prefetch',
    file: 'core/engine/database/shadow',
    find: "return outcome ?? 'unsuitable';",
    replace: "if (this.isOpen) client.copyCounters(this.#connection); return outcome ?? 'unsuitable';",
  },
  'a missing parameter keeps the integer of an earlier call': {
    route: 'inline',
    file: 'core/sqlite/statement',
    find: 'this.#keptIntegers?.beginExecution();',
    replace: '',
  },
  'a read skips the lock barrier': { route: 'early-responses', ...SKIPS_BARRIER },
  'a shadow connection accepts any rows': { route: 'early-responses', ...IGNORES_ROWS },
  'a local read misses the temporary tables of its client': {
    route: 'local-reads',
    seed: 1,
    file: 'client/pool/retries',
    find: 'mayBeLocal && !this.#pool.hasConnectionState',
    replace: 'mayBeLocal',
  },
  'a failed synchronous statement leaves its transaction open': {
    route: 'sync',
    seed: 2,
    file: 'drivers/sync/replicated/local-transaction',
    find: 'return work();\n        }\n        finally {\n            this.#isAutocommit = false;',
    replace:
      "this.#local.runTransactionControl('BEGIN'); const result = work(); this.#local.runTransactionControl('COMMIT'); return result; } finally { this.#isAutocommit = false;",
  },
};

assertPatchesApply(Object.values(MUTANTS).flatMap(mutant => (mutant.client ? [mutant, mutant.client] : [mutant])));

for (const [what, { route, seed = 0, client, ...patch }] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const outcome = await runRoute(t, {
      route,
      firstSeed: seed,
      seeds: SEEDS,
      patches: client ? [patch, client] : [patch],
    });
    assert.ok('difference' in outcome, `${SEEDS} seeds have not found it`);
    // Anything else is a mutant that does not even run.
    const [found] =
      /^SEED=\d+: (?:Expected values|took the lock|no lock|inTransaction)/m.exec(outcome.difference) ?? [];
    assert.ok(found !== undefined, outcome.difference);
    t.diagnostic(`${what}: ${route}, ${found}`);
  });
}
