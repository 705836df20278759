/** `dqlite-node migrate`: applies schema migrations from a directory, typically during a deployment. */

import { countWithNoun } from '../base/lib/counted.ts';
import { connect, connectMany } from '../client/index.ts';
import type { Client, Databases, MigrateOptions, ConnectOptions, MigrationStatus } from '../client/index.ts';
import { isProblem } from '../client/internal.ts';
import { clientProtectionOf, CONNECTION_OPTIONS, serversOf } from './connection-options.ts';
import { MATCH_OPTIONS, matchOption, printAboveProgress, runOnMatchingDatabases } from './match.ts';
import { flag, repeated, text, optionsHelp, parseArguments, type OptionValues } from './options.ts';
import { printNotice, printLine, printText, printErrorText } from './print.ts';
import { describeIndexBuild, withProgress } from './progress.ts';
import { positionalArguments, UsageError } from './usage.ts';

const OPTIONS = {
  'no-create': flag`fail if the database does not exist, instead of creating it`,
  status: flag`print each migration's state and change nothing; exit with 1 if migrate would refuse to run`,
  'dry-run': flag`print what would be applied (or marked, with --baseline) and change nothing`,
  baseline: flag`mark the migrations as applied without running them`,
  to: text('NAME')`with --baseline, stop after this name or version`,
  strict: flag`roll back a migration that loses a trigger without DROP TRIGGER (the default)`,
  'strict-except': repeated('NAME')`only warn if this migration loses a trigger; can be repeated`,
  online: flag`fail instead of blocking writers if an online index build is not possible; with --match, build online`,
  'no-online': flag`build all indexes under the write lock, which is faster and needs less memory`,
  'ignore-history': repeated('TABLE')`ignore another tool's history table (or user_version); can be repeated`,
  'double-quoted-strings': flag`treat a double-quoted name that is not a column as a string`,
  ...MATCH_OPTIONS,
  ...CONNECTION_OPTIONS,
};

/** How often to print a progress line if stderr is not a terminal. */
const PROGRESS_LINE_MS = 5000;
const INTERRUPTED_EXIT_CODE = 130;

export const USAGE: string = `dqlite-node migrate -s <host:port,...> [options] <database> <directory>
dqlite-node migrate -s <host:port,...> [options] --match <pattern> <directory>

Applies the pending migrations in a directory and prints their names. Each migration runs exactly once, even if
several instances migrate at the same time. The directory contains numbered .sql files, or migrations from Prisma,
Drizzle, dbmate, goose, golang-migrate, sqlx, sql-migrate, wrangler, Diesel, Flyway, Postgrator or the npm package sqlite.
With --match, it continues after a failure and lists the databases that failed. To resume, run it again.

${optionsHelp(OPTIONS)}`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const { status = false, baseline = false, to, 'dry-run': dryRun = false, 'ignore-history': ignoreHistory } = values;
  if (to !== undefined && !baseline) throw new UsageError('--to requires --baseline');
  if (status && (baseline || dryRun)) throw new UsageError('--status cannot be combined with --baseline or --dry-run');
  if (values.online && values['no-online']) throw new UsageError('--online cannot be combined with --no-online');
  const access = (): Omit<ConnectOptions, 'database'> => ({
    servers: serversOf(values),
    doubleQuotedStrings: values['double-quoted-strings'],
    ...clientProtectionOf(values),
  });
  if (matchOption(values) !== undefined) {
    const [directory] = positionalArguments(positionals, ['directory']);
    await using databases = await connectMany(access());
    return await (status ? printMatchingStatuses : migrateMatching)(databases, directory, values);
  }
  const [database, directory] = positionalArguments(positionals, ['database', 'directory']);
  if (/[*?]/.test(database)) await checkNotPattern(database, access());
  await using db = await connect({ ...access(), database, create: values['no-create'] !== true });
  if (status) return await printStatus(db, directory, { ignoreHistory });
  const names = await withBuildProgress(progress =>
    db.migrate(directory, {
      baseline: to ?? baseline,
      dryRun,
      ignoreHistory,
      strict: strictOf(values),
      online: onlineOf(values),
      ...progress,
      warning: message => printAboveProgress(printNotice, `dqlite-node: warning: ${message}`),
    }),
  );
  if (dryRun && names.length > 0) {
    // Print the summary to stderr, because scripts read the migration names from stdout.
    const count = countWithNoun(names.length, 'migration');
    printErrorText(`Dry run: would ${baseline ? `mark ${count} as applied` : `apply ${count}`}. Nothing was changed.`);
  }
  if (names.length === 0) printText(baseline ? 'nothing to mark' : 'nothing to apply');
  else if (baseline || dryRun) printText(names.join('\n'));
  return 0;
}

/** Prints each migration's name, and the progress of online index builds: as a bar on a terminal, and otherwise as occasional lines. */
async function withBuildProgress<T>(
  work: (progress: Pick<MigrateOptions, 'applying' | 'building' | 'built'>) => Promise<T>,
): Promise<T> {
  let nextLineMs = 0;
  let last: { readonly name: string; readonly runsForMs: number } | undefined;
  const notice = (text: string): void => printAboveProgress(printNotice, text);
  const onInterrupt = (): void => {
    notice('Interrupted. A running index build is canceled. "migrate --status" shows what was applied.');
    process.exit(INTERRUPTED_EXIT_CODE);
  };
  try {
    return await withProgress('indexing', update =>
      work({
        applying: name => printAboveProgress(printText, name),
        built: name => notice(`${name}: applied`),
        building: (name, activity) => {
          if (last === undefined) process.once('SIGINT', onInterrupt);
          if (last?.name === name && activity.runsForMs < last.runsForMs)
            notice(`${name}: the leader has changed, so the build starts again`);
          last = { name, runsForMs: activity.runsForMs };
          update(activity.stagedBytes, activity.totalBytes || 1, describeIndexBuild(activity));
          if (process.stderr.isTTY || performance.now() < nextLineMs) return;
          nextLineMs = performance.now() + PROGRESS_LINE_MS;
          notice(`${name}: ${describeIndexBuild(activity)}`);
        },
      }),
    );
  } finally {
    process.off('SIGINT', onInterrupt);
  }
}

const strictOf = ({ strict, 'strict-except': except }: OptionValues<typeof OPTIONS>): MigrateOptions['strict'] =>
  except === undefined ? strict : { except };

const onlineOf = ({ online, 'no-online': isOff }: OptionValues<typeof OPTIONS>): MigrateOptions['online'] =>
  isOff === true ? false : online;

/** Throws if `name` looks like a pattern without --match. The command would otherwise create a database with that name. */
async function checkNotPattern(name: string, options: Omit<ConnectOptions, 'database'>): Promise<void> {
  await using databases = await connectMany(options);
  const matching = await databases.list(name);
  if (matching.length === 0 || matching.some(database => database.name === name)) return;
  throw new UsageError(
    `there is no database "${name}". To migrate the ${countWithNoun(matching.length, 'database')} with such a name, add --match before it`,
  );
}

async function printStatus(db: Client, directory: string, options: MigrateOptions): Promise<number> {
  const entries = await db.migrationStatus(directory, options);
  for (const line of entries.flatMap(statusLines)) printLine(line);
  return entries.some(isProblem) ? 1 : 0;
}

const statusLines = ({ state, name, reason, hint }: MigrationStatus): string[] => [
  `${state.padEnd(8)} ${name}${reason === undefined ? '' : ` ${reason}`}`,
  ...(hint === undefined ? [] : [`${''.padEnd(8)} hint: ${hint}`]),
];

function migrateMatching(
  databases: Databases,
  directory: string,
  values: OptionValues<typeof OPTIONS>,
): Promise<number> {
  const { baseline = false, to, 'dry-run': dryRun = false, 'ignore-history': ignoreHistory } = values;
  const warning = (message: string, database: string): void =>
    printAboveProgress(printNotice, `dqlite-node: warning: ${database}: ${message}`);
  const [present, past] = baseline ? ['mark migrations in', 'Marked migrations in'] : ['migrate', 'Migrated'];
  return runOnMatchingDatabases<string[]>(values, {
    title: 'migrating',
    resumeHint: 'to continue, fix any cause and run the command again',
    run: each =>
      databases.migrate(directory, {
        ...each,
        baseline: to ?? baseline,
        dryRun,
        ignoreHistory,
        strict: strictOf(values),
        online: onlineOf(values),
        warning,
      }),
    formatResult: names => names,
    summary: results => {
      const share = `${results.filter(({ length }) => length > 0).length} of ${countWithNoun(results.length, 'database')}`;
      return dryRun ? `Dry run: would ${present} ${share}. Nothing was changed.` : `${past} ${share}.`;
    },
  });
}

/** Runs `migrate --status --match`. Prints only the migrations that are pending or have a problem. */
async function printMatchingStatuses(
  databases: Databases,
  directory: string,
  values: OptionValues<typeof OPTIONS>,
): Promise<number> {
  const needsAttention = (entry: MigrationStatus): boolean => entry.state === 'pending' || isProblem(entry);
  const options = { ignoreHistory: values['ignore-history'] };
  let hasProblem = false;
  const code = await runOnMatchingDatabases<MigrationStatus[]>(values, {
    title: 'checking',
    resumeHint: 'their state is unknown',
    run: each =>
      databases.each(each, async db => (await db.migrationStatus(directory, options)).filter(needsAttention)),
    formatResult: entries => entries.flatMap(statusLines),
    summary: results => {
      hasProblem = results.some(entries => entries.some(isProblem));
      return `Up to date: ${results.filter(({ length }) => length === 0).length} of ${countWithNoun(results.length, 'database')}.`;
    },
  });
  return code || Number(hasProblem);
}
