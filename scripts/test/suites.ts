/**
 * Assigns test files to suites. Paths are relative to the repository root. Each file is in one of the first four:
 *
 *   unit     quick, with a sample of everything
 *   system   the other files that need only sqlite3, openssl, curl and git: clusters, processes, long simulations
 *   interop  against other software: test/interop
 *   stress   long runs, mutation tests and compatibility: test/stress
 *   gate     what `.ci/run` runs in addition to `unit`
 *   full     all files, for `.ci/run --full`
 */

import { readdirSync } from 'node:fs';
import path from 'node:path';
import { UsageError } from '../../src/cli/usage.ts';
import { ROOT } from '../../test/support/paths.ts';

/** `npm test` runs the tests in `src` and these. Every other test belongs to `system`, so new directories cannot slow it down. */
const QUICK = [
  'test/docs/api.',
  'test/bundle.',
  'test/cli/usage',
  'test/client/failover',
  'test/client/import',
  'test/drivers/prisma',
  'test/client/types',
  'test/node/cluster/membership',
  'test/docs/docs.',
  'test/core/engine/responses',
  'test/core/engine/locking',
  'test/docs/headline-figures.',
  'test/docs/manual.',
  'test/node/http/tls',
  'test/layers.',
  'test/client/migrations/records',
  'test/core/page-file/model',
  'test/core/page-file/slots',
  'test/patches.',
  'test/protocol/golden',
  'test/core/raft/scenarios',
  'test/sample.',
  'test/set-version.',
  'test/drivers/sync/node-sqlite',
  'test/drivers/sync/pragmas',
];

/** Exceptions: they take many seconds. */
const SLOW = [
  'src/core/log/crash',
  'src/core/log/damage',
  'src/core/log/fault',
  'src/core/row-diff/property',
  'src/core/sqlite/string-functions',
  'src/core/sqlite/torture',
  'src/core/sqlite/bounded-functions',
  'src/core/sqlite/broken',
  'src/core/sqlite/fault-sweep',
  'src/core/sqlite/limits',
  'src/core/sqlite/search/collations',
  'src/base/host/nodejs-lock',
  'src/base/simulation/host',
];

/** The gate omits these, which need a browser, Docker, S3 servers, Prometheus, the site's generator or more of the packages in test/interop/clients. */
const INTEROP_NOT_IN_GATE = [
  'test/interop/archive-s3.',
  'test/interop/bundle.',
  'test/interop/compose.',
  'test/interop/console',
  'test/interop/drizzle.',
  'test/interop/environments.',
  'test/interop/fastify.',
  'test/interop/framework-guide.',
  'test/interop/frameworks.',
  'test/interop/knex-rebuild.',
  'test/interop/kysely.',
  'test/interop/libsql-vectors.',
  'test/interop/libsql.',
  'test/interop/live-example.',
  'test/interop/orms.',
  'test/interop/postgresql.',
  'test/interop/prisma.',
  'test/interop/prometheus.',
  'test/interop/register-libsql.',
  'test/interop/runtimes.',
  'test/interop/site.',
  'test/interop/test-runners.',
  'test/interop/traces.',
  'test/interop/witness.',
];

/** The gate runs these files of `stress`, some only in part (test/support/gate.ts). */
const STRESS_IN_GATE = [
  'test/stress/chaos.',
  'test/stress/compatibility-data/',
  'test/stress/compatibility-functions.',
  'test/stress/compatibility-programs.',
  'test/stress/compatibility-scalars.',
  'test/stress/compatibility-surface.',
  'test/stress/hung-disk.',
  'test/stress/package.',
];

const LIMIT_SECONDS = 600;
const STRESS_LIMIT_SECONDS = 7200;

const isIn = (file: string, prefixes: readonly string[]): boolean => prefixes.some(prefix => file.startsWith(prefix));

function suiteOf(file: string): string {
  if (isIn(file, ['test/interop/'])) return 'interop';
  if (isIn(file, ['test/stress/'])) return 'stress';
  return isIn(file, ['src/', ...QUICK]) && !isIn(file, SLOW) ? 'unit' : 'system';
}

function isInGate(file: string): boolean {
  const suite = suiteOf(file);
  if (suite === 'stress') return isIn(file, STRESS_IN_GATE);
  return suite !== 'unit' && !isIn(file, INTEROP_NOT_IN_GATE);
}

function testFilesIn(directory: string): string[] {
  return readdirSync(path.join(ROOT, directory), { withFileTypes: true }).flatMap(entry => {
    const file = `${directory}/${entry.name}`;
    // It holds other projects, in which tests create and remove directories.
    if (file === 'test/interop/clients') return [];
    if (entry.isDirectory()) return testFilesIn(file);
    return file.endsWith('.test.ts') ? [file] : [];
  });
}

/** Throws if a list above is outdated, because a renamed file would otherwise leave the gate unnoticed. */
export function allTestFiles(): string[] {
  const files = ['src', 'test'].flatMap(testFilesIn).sort();
  const prefixes = [...QUICK, ...SLOW, ...INTEROP_NOT_IN_GATE, ...STRESS_IN_GATE];
  const unused = prefixes.find(prefix => !files.some(file => file.startsWith(prefix)));
  if (unused !== undefined) throw new Error(`scripts/test/suites.ts lists "${unused}", which matches no test file`);
  return files;
}

export function filesOf(suite: string): string[] {
  if (suite === 'full') return allTestFiles();
  const files = allTestFiles().filter(file => (suite === 'gate' ? isInGate(file) : suiteOf(file) === suite));
  if (files.length === 0) throw new UsageError(`unknown suite "${suite}"`);
  return files;
}

export function timeLimitSeconds(file: string, suite?: string): number {
  const isLong = suite === 'full' || isIn(file, ['test/stress/', 'test/differential/']);
  return isLong && suite !== 'gate' ? STRESS_LIMIT_SECONDS : LIMIT_SECONDS;
}
