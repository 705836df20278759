/** `dqlite-node top`: lists the statements that take the most time. */

import { countWithNoun } from '../base/lib/counted.ts';
import { MAX_EXPLAINED_STATEMENTS, MAX_STATEMENTS } from '../base/lib/statement-statistics.ts';
import type { StatementStatistics, StatementTotals, StatisticsReport } from '../base/lib/statement-statistics.ts';
import { onOneLine } from '../base/lib/terminal-text.ts';
import { checkDatabaseExists, LeaderAccess } from '../client/internal.ts';
import { addressOption, CONNECTION_OPTIONS } from './connection-options.ts';
import { clusterOrDevelopmentTargetOf, DEVELOPMENT_HELP } from './development.ts';
import { matchOption } from './match.ts';
import { choice, flag, text, optionsHelp, parseArguments } from './options.ts';
import { describeIndexBuild } from './progress.ts';
import { ShellOutput } from './shell/io.ts';
import { planLines } from './shell/plan.ts';
import { displayWidth, padEnd, padStart } from './shell/width.ts';
import { positionalArguments, numberOption, UsageError } from './usage.ts';

const SORT_ORDERS = {
  time: 'executionMs',
  total: 'totalMs',
  mean: 'meanMs',
  p99: 'p99Ms',
  max: 'maxMs',
  lock: 'lockWaitMs',
  commit: 'commitWaitMs',
  calls: 'calls',
  errors: 'errors',
  conflicts: 'conflicts',
  rows: 'rowsReturned',
  changed: 'rowsChanged',
  scanned: 'fullScanSteps',
} as const;

const OPTIONS = {
  match: text('PATTERN')`sum each statement over all databases whose name matches, such as 'tenant-*'`,
  sort: choice(
    'KEY',
    Object.keys(SORT_ORDERS) as (keyof typeof SORT_ORDERS)[],
  )`time (default), total (time and both waits), mean,
    p99, max, lock, commit, calls, errors, conflicts, rows, changed or scanned`,
  limit: text(
    'N',
  )`the number of statements (default 10). Above ${MAX_EXPLAINED_STATEMENTS}, there are no plans and no advice`,
  plans: flag`print the full text and the query plan of each statement`,
  databases: flag`list the totals of each database instead`,
  node: text('ADDRESS')`ask this member instead of the leader. Each node counts what it has run since it started`,
  reset: flag`set the node's statistics to zero (requires the admin permission)`,
  json: flag`print JSON`,
  ...CONNECTION_OPTIONS,
};

export const USAGE: string = `dqlite-node top [-s <host:port,...>] [database | --match PATTERN] [--sort KEY] [--limit N] [--plans] [--json]

Lists the statements with the most execution time on the leader, in one database or in all that you may read. It
proposes an index for a statement that scans a table, if SQLite's planner would use it. It never creates one.
${DEVELOPMENT_HELP}

${optionsHelp(OPTIONS)}

Columns: TIME is the execution time without waiting, LOCK the wait for the write lock, and COMMIT the wait for
replication. ROWS were returned, CHANGED were written, and SCANNED were read in full scans.`;

const DEFAULT_LIMIT = 10;
/** On a terminal, the last column is cut at the edge of the screen, but keeps at least this width. */
const MIN_SQL_WIDTH = 60;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const [database] = positionals.length === 0 ? [] : positionalArguments(positionals, ['database']);
  const sort = SORT_ORDERS[values.sort ?? 'time'];
  const limit =
    numberOption('limit', values.limit, [1, values.plans ? MAX_EXPLAINED_STATEMENTS : MAX_STATEMENTS]) ?? DEFAULT_LIMIT;
  const address = values.node === undefined ? undefined : addressOption(values.node, '--node');
  if (values.reset && database !== undefined) throw new UsageError('--reset applies to all databases: remove the name');
  const match = matchOption(values);
  if (match !== undefined && (values.reset || database !== undefined))
    throw new UsageError('--match cannot be combined with a database name or --reset');
  if (values.databases && (sort === 'p99Ms' || sort === 'maxMs')) {
    throw new UsageError(`--sort ${values.sort} cannot be combined with --databases`);
  }
  const { servers, host } = await clusterOrDevelopmentTargetOf(values);
  const { cluster } = new LeaderAccess(host, servers);
  const output = new ShellOutput(process.stdout);
  if (values.reset) {
    await cluster.resetStatementStatistics({ address });
    await output.write(values.json ? '{"reset":true}\n' : `Reset the statistics of ${address ?? 'the leader'}.\n`);
    return 0;
  }
  const detail = values.databases ? { limit: 0 } : { limit, explain: limit <= MAX_EXPLAINED_STATEMENTS };
  const report = await cluster.statementStatistics({ database, match, sort, address, ...detail });
  if (database !== undefined && report.databases.length === 0) {
    const absent = await checkDatabaseExists(cluster, database);
    if (absent !== undefined) throw absent;
  }
  const valueOf = (totals: StatementTotals): number => {
    if (sort === 'totalMs') return totals.executionMs + totals.lockWaitMs + totals.commitWaitMs;
    return sort === 'meanMs' ? totals.executionMs / totals.calls : (totals[sort as keyof StatementTotals] ?? 0);
  };
  let lines: string[];
  if (values.databases) {
    const databases = report.databases.toSorted((a, b) => valueOf(b) - valueOf(a)).slice(0, limit);
    const rows = databases.map(totals => [...totalCells(totals), onOneLine(totals.database)]);
    lines = values.json
      ? [JSON.stringify({ ...report, databases }, undefined, 2)]
      : [...summaryLines(report), ...tableLines([...TOTAL_HEADERS, 'DATABASE'], rows, 1)];
  } else if (values.json) {
    lines = [JSON.stringify(report, undefined, 2)];
  } else {
    const details = report.statements.flatMap((statement, i) => detailLines(statement, i + 1, values.plans === true));
    lines = [
      ...summaryLines(report),
      ...statementTable(report.statements, output.columns),
      ...conflictLines(report, output.columns),
      ...details,
    ];
  }
  await output.write(`${lines.join('\n').trimEnd()}\n`);
  return 0;
}

function summaryLines({ node, since, databases, evicted, indexBuilds = [] }: StatisticsReport): string[] {
  const sum = (name: keyof StatementTotals): number => databases.reduce((total, each) => total + (each[name] ?? 0), 0);
  const calls = `${countWithNoun(sum('calls'), 'call')} in ${countWithNoun(databases.length, 'database')}`;
  const dropped = evicted === 0 ? '' : ` ${countWithNoun(evicted, 'cheap statement')} had to be evicted from the list.`;
  return [
    `${node} has run ${calls} since ${since.replace(/\.\d+Z/, 'Z')}, in ${timeText(sum('executionMs'))}.${dropped}`,
    ...indexBuilds.flatMap(build => [
      `Online index build in ${onOneLine(build.database)}: ${describeIndexBuild(build)}`,
      ...build.sql.split('\n').map(line => `  ${onOneLine(line)}`),
    ]),
    '',
  ];
}

const TOTAL_HEADERS = ['TIME', 'CALLS', 'MEAN', 'LOCK', 'COMMIT', 'ERRORS', 'ROWS', 'CHANGED', 'SCANNED'];

function totalCells(totals: StatementTotals): string[] {
  const { executionMs, calls, lockWaitMs, commitWaitMs, errors, rowsReturned, rowsChanged, fullScanSteps } = totals;
  const times = [executionMs / calls, lockWaitMs, commitWaitMs].map(timeText);
  return [
    timeText(executionMs),
    countText(calls),
    ...times,
    ...[errors, rowsReturned, rowsChanged, fullScanSteps].map(countText),
  ];
}

function statementTable(statements: readonly StatementStatistics[], screenWidth: number | undefined): string[] {
  const rows = statements.map((statement, i) => [
    `${i + 1}`,
    ...totalCells(statement).toSpliced(3, 0, timeText(statement.p99Ms)),
    (statement.databaseCount ?? 1) > 1
      ? countWithNoun(statement.databaseCount!, 'database')
      : onOneLine(statement.database),
    onOneLine(statement.sql),
  ]);
  return tableLines(['#', ...TOTAL_HEADERS.toSpliced(3, 0, 'P99'), 'DATABASE', 'STATEMENT'], rows, 2, screenWidth);
}

/** Lists the statements whose changed results have rolled optimistic transactions back. */
function conflictLines({ statements, databases }: StatisticsReport, screenWidth: number | undefined): string[] {
  const countOf = (all: readonly StatementTotals[]): number =>
    all.reduce((sum, { conflicts = 0 }) => sum + conflicts, 0);
  if (countOf(databases) === 0) return [];
  const rows = statements.flatMap(({ conflicts = 0, sql }, i) =>
    conflicts === 0 ? [] : [[`${i + 1}`, countText(conflicts), onOneLine(sql)]],
  );
  const unlisted = countOf(databases) - countOf(statements);
  const more =
    unlisted === 0 ? [] : [`Other statements had ${countWithNoun(unlisted, 'conflict')}: use --sort conflicts.`];
  return ['', ...tableLines(['#', 'CONFLICTS', 'STATEMENT'], rows, 1, screenWidth), ...more];
}

/** Formats a table. The last `textColumns` columns are left-aligned, and the others are right-aligned. */
function tableLines(
  headers: string[],
  rows: readonly string[][],
  textColumns: number,
  screenWidth = Infinity,
): string[] {
  if (rows.length === 0) return [];
  const all = [headers, ...rows];
  const widths = headers.slice(0, -1).map((_, i) => Math.max(...all.map(row => displayWidth(row[i]!))));
  return all.map(row => {
    const cells = widths
      .map((width, i) => `${(i < headers.length - textColumns ? padStart : padEnd)(row[i]!, width)}  `)
      .join('');
    const sqlWidth = Math.max(MIN_SQL_WIDTH, screenWidth - displayWidth(cells));
    const last = row.at(-1)!;
    return cells + (last.length > sqlWidth ? `${last.slice(0, sqlWidth - 1)}…` : last);
  });
}

/** Formats a statement's plan and index advice. Unless `showsPlan` is set, returns nothing if there is no advice. */
function detailLines(statement: StatementStatistics, rank: number, showsPlan: boolean): string[] {
  const { database, sql, sorts, autoIndexRows, explanation: { plan = [], advice = [], error } = {} } = statement;
  if (!showsPlan && advice.length === 0) return [];
  const lines = [onOneLine(sql), ...planLines(plan)];
  if (sorts > 0) lines.push(countWithNoun(sorts, 'sort'));
  if (autoIndexRows > 0) lines.push(`${countWithNoun(autoIndexRows, 'row')} inserted into automatic indexes`);
  if (error !== undefined) lines.push(`No ${plan.length === 0 ? 'plan' : 'advice'}: ${onOneLine(error)}`);
  if (advice.length > 0) {
    lines.push('Proposed:', ...advice.map(index => `  ${onOneLine(index.sql)};`));
    lines.push('The plan would be:', ...planLines(advice[0]!.plan));
    lines.push('"dqlite-node migrate" keeps writers running, except on WITHOUT ROWID tables.');
  }
  return ['', `#${rank} in ${onOneLine(database)}:`, ...lines.map(line => `  ${line}`)];
}

function timeText(ms: number): string {
  if (ms === 0) return '0';
  if (ms >= 1000) return `${(ms / 1000).toFixed(ms < 100_000 ? 1 : 0)}s`;
  return `${ms.toFixed(ms < 1 ? 2 : ms < 100 ? 1 : 0)}ms`;
}

function countText(count: number): string {
  return count < 100_000 ? `${count}` : count.toLocaleString('en-US', { notation: 'compact' });
}
