/**
 * Longer runs of the programs and tests that support them. Their output names the failing seed and how to
 * reproduce it. STRESS_SECONDS sets the duration of those that have no fixed number of cases.
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { FIRST_SEED } from '../support/seeds.ts';

const SECONDS = process.env['STRESS_SECONDS'] ?? '120';
/** Only detects a hang. A fixed number of cases can take many minutes on a busy machine. */
const DEADLINE_MS = (Number(SECONDS) + 1200) * 1000;

interface Longer {
  readonly name: string;
  readonly file: string;
  readonly args?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
}

const programs: readonly Longer[] = [
  { name: 'node simulation', file: 'scripts/sim.js', args: ['--seed', String(FIRST_SEED), '--seconds', SECONDS] },
  { name: 'SQLite torture test', file: 'src/core/sqlite/torture.test.js', env: { TORTURE_SECONDS: SECONDS } },
  {
    name: 'randomized clients',
    file: 'test/core/engine/interleaving.test.js',
    env: { INTERLEAVING_SECONDS: SECONDS },
  },
  {
    name: 'randomized concurrent transactions',
    file: 'test/core/engine/concurrent.test.js',
    env: { CONCURRENT_SECONDS: SECONDS },
  },
  { name: 'client fault injection', file: 'test/client/disorder.test.js', env: { SEEDS: '2000' } },
  { name: 'log crash recovery', file: 'src/core/log/crash.test.js', env: { CRASH_TIMES: '10' } },
  { name: 'log fault injection', file: 'src/core/log/fault.test.js', env: { FAULT_STRIDE: '1' } },
  { name: 'a thousand databases', file: 'test/core/durability/many-databases.test.js', env: { DATABASES: '1000' } },
  {
    name: 'differential test against sqlite3',
    file: 'test/interop/differential.test.js',
    env: { DIFFERENTIAL_SECONDS: SECONDS },
  },
];

for (const { name, file, args = [], env = {} } of programs) {
  test(`extended run passes: ${name} (${SECONDS} seconds)`, async t => {
    // Run it as a standalone program, not as part of this test.
    const { NODE_TEST_CONTEXT: _context, ...inherited } = process.env;
    const { code, stdout, stderr } = await run(t, process.execPath, [path.join(ROOT, 'dist', file), ...args], {
      env: { ...inherited, ...env },
      deadlineMs: DEADLINE_MS,
    });
    for (const line of stdout.split('\n')) if (line.startsWith('# ') || /passed|SEED/.test(line)) t.diagnostic(line);
    assert.equal(code, 0, `${stdout}\n${stderr}`);
  });
}
