/** Bugs in prefetching, which the simulation or a scenario must find. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { assertPatchesApply, patchedBuild } from '../support/builds/patched-build.ts';
import { run } from '../support/child.ts';

const FETCHER = 'core/engine/database/page-fetcher';
const ENGINE_TESTS = 'core/engine/prefetch';
const SIMULATION = { tests: 'simulation/paged', name: 'unreliable background fetches' };

/** `name` is part of the name of the test that must fail. */
const MUTANTS = {
  'a reused slot is cached': {
    ...SIMULATION,
    file: FETCHER,
    find: 'this.#file.slots.isRetained(version)',
    replace: 'true',
  },
  'a fetched page is not verified': {
    ...SIMULATION,
    file: FETCHER,
    find: 'checksumOf(buffer) === checksum',
    replace: 'true',
  },
  'a canceled write runs after its fetch': {
    ...SIMULATION,
    file: 'core/engine/session/response',
    find: 'return () => this.whenReady(() => {',
    replace:
      "return () => this.#client.engine.whenReady(() => { if (this.#client.isClosed) return; this.#state = 'waitingForPages';",
  },
  'permissions are not checked after a fetch': {
    tests: ENGINE_TESTS,
    name: 'permission is revoked',
    file: 'core/engine/session/session',
    find: "running.stop('rejected', accessDenied(this.#database.key, 'read'))",
    replace: 'new RequestRouter(running).start()',
  },
  'a request depends on versions from before its fetch': {
    tests: ENGINE_TESTS,
    name: 'undone during its fetch',
    file: 'core/engine/session/response',
    find: 'this.#undoCount = database.undoCount;\n            proceed();',
    replace: 'proceed();',
  },
  'one preempted read makes the disk slow': {
    tests: ENGINE_TESTS,
    name: 'a fast disk',
    file: 'core/engine/database/slow-disk',
    find: 'this.#meanReadMs > this.#slowReadMs',
    replace: 'true',
  },
  'the client pipelines cold reads': {
    tests: 'simulation/prefetching',
    name: 'separate sessions',
    file: 'client/pool/retries',
    find: '!plan.isCold',
    replace: 'true',
  },
};

assertPatchesApply(Object.values(MUTANTS));

for (const [what, { tests, name, ...patch }] of Object.entries(MUTANTS)) {
  test(`detects the injected bug: ${what}`, async t => {
    const file = path.join(patchedBuild(t, [patch]), `dist/test/${tests}.test.js`);
    const { NODE_TEST_CONTEXT: _, ...env } = process.env;
    const args = ['--test-reporter=tap', `--test-name-pattern=${name}`, file];
    const { stdout } = await run(t, process.execPath, args, { env, deadlineMs: 600_000 });
    t.diagnostic(/^ *error: (?:\|-\n)?\s*(.*)/m.exec(stdout)?.[1] ?? 'no error');
    assert.match(stdout, new RegExp(`^\\s*not ok \\d+ - .*${name}`, 'm'));
  });
}
