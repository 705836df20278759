/** `dqlite-node migrate`: applies migrations, for deployments. */

import { connect, type Client, type MigrateOptions, type MigrationState } from '../client/index.ts';
import { counted } from '../lib/counted.ts';
import { clientProtectionOf, CONNECTION_OPTIONS, CONNECTION_USAGE, serversOf } from './connection-options.ts';
import { namedWords, readArguments, UsageError } from './usage.ts';

export const USAGE: string = `dqlite-node migrate -s <host:port,...> [options] <database> <directory>

Applies the pending migrations in a directory and prints their names. Each migration runs exactly once, even if
several instances migrate at the same time. The directory contains numbered .sql files, or migrations from Prisma,
Drizzle, dbmate, goose, golang-migrate, sqlx, sql-migrate, wrangler, Diesel, Flyway, Postgrator or the npm package sqlite.

  --status                 print each migration's state and change nothing; exit with 1 if migrate would refuse to run
  --dry-run                print what would be applied (or marked, with --baseline) and change nothing
  --baseline               mark the migrations as applied without running them
  --to NAME                with --baseline, stop after this name or version
  --ignore-history TABLE   ignore another tool's history table (or user_version); can be repeated
  --double-quoted-strings  treat a double-quoted name that is not a column as a string
${CONNECTION_USAGE}`;

const OPTIONS = {
  ...CONNECTION_OPTIONS,
  status: { type: 'boolean' },
  'dry-run': { type: 'boolean' },
  baseline: { type: 'boolean' },
  to: { type: 'string' },
  'ignore-history': { type: 'string', multiple: true },
  'double-quoted-strings': { type: 'boolean' },
} as const;

const PROBLEMS: readonly MigrationState[] = ['changed', 'missing', 'failed', 'blocked'];

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = readArguments(args, OPTIONS);
  const { status = false, baseline = false, to, 'dry-run': dryRun = false, 'ignore-history': ignoreHistory } = values;
  if (to !== undefined && !baseline) throw new UsageError('--to requires --baseline');
  if (status && (baseline || dryRun)) throw new UsageError('--status cannot be combined with --baseline or --dry-run');
  const [database, directory] = namedWords(positionals, ['database', 'directory']);
  await using db = await connect({
    servers: serversOf(values),
    database,
    doubleQuotedStrings: values['double-quoted-strings'],
    ...clientProtectionOf(values),
  });
  if (status) return await printStatus(db, directory, { ignoreHistory });
  const names = await db.migrate(directory, {
    baseline: to ?? baseline,
    dryRun,
    ignoreHistory,
    applying: name => console.log(name),
    warning: message => console.error(`dqlite-node: warning: ${message}`),
  });
  if (dryRun && names.length > 0) {
    // Scripts read the names from standard output.
    const count = counted(names.length, 'migration');
    console.error(`Dry run: would ${baseline ? `mark ${count} as applied` : `apply ${count}`}. Nothing was changed.`);
  }
  if (names.length === 0) console.log(baseline ? 'nothing to mark' : 'nothing to apply');
  else if (baseline || dryRun) console.log(names.join('\n'));
  return 0;
}

async function printStatus(db: Client, directory: string, options: MigrateOptions): Promise<number> {
  const entries = await db.migrationStatus(directory, options);
  for (const { state, name, reason, hint } of entries) {
    console.log(`${state.padEnd(8)} ${name}${reason === undefined ? '' : ` ${reason}`}`);
    if (hint !== undefined) console.log(`${''.padEnd(8)} hint: ${hint}`);
  }
  return entries.some(({ state }) => PROBLEMS.includes(state)) ? 1 : 0;
}
