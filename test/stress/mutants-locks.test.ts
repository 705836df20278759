/** Bugs in the responses of transactions that hold the write lock, which the simulated scenarios must find. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild, type Patch } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const CONFIRMATION = 'core/engine/session/client-state';
const CLIENT = 'core/engine/session/client-state';

/** `scenario` is part of the name of the test that must fail. */
const MUTANTS: readonly (Patch & { readonly what: string; readonly scenario: string })[] = [
  {
    what: 'leadership is never confirmed under the lock',
    file: CONFIRMATION,
    find: '#hasProof = hasEvidence;',
    replace: '#hasProof = true;',
    scenario: 'does not return rows',
  },
  {
    what: 'a leadership confirmation outlasts its transaction',
    file: CLIENT,
    find: 'this.#lockConfirmation = undefined;',
    replace: '',
    scenario: 'does not outlast COMMIT',
  },
  {
    what: 'a commit before the request counts as a leadership confirmation',
    file: CONFIRMATION,
    find: 'acknowledgedVersion > this.#proposedBefore',
    replace: 'acknowledgedVersion >= this.#proposedBefore',
    scenario: 'does not return rows',
  },
  {
    what: 'a deferred transaction counts commits from its BEGIN',
    file: CLIENT,
    find: 'this.#proposedBeforeRequest = proposedVersion',
    replace: 'if (!this.inTransaction) this.#proposedBeforeRequest = proposedVersion',
    scenario: 'deferred transaction',
  },
  {
    what: 'a confirmed transaction does not wait for the previous commit',
    file: CONFIRMATION,
    find: '#database.whenCommitted(version,',
    replace: '#database.whenCommitted(0,',
    scenario: 'does not show the uncommitted write',
  },
];

assertPatchesApply(MUTANTS);

for (const { what, scenario, ...patch } of MUTANTS) {
  test(`detects the injected bug: ${what}`, async t => {
    const file = path.join(patchedBuild(t, [patch]), 'dist/test/simulation/locked-transactions.test.js');
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    const args = [`--test-name-pattern=${scenario}`, file];
    const { code, stdout } = await run(t, process.execPath, args, { env, deadlineMs: 120_000 });
    assert.notEqual(code, 0);
    assert.match(stdout, /unconfirmed response/);
  });
}
