/** `dqlite-node check`: compares the indexes of a database with its tables, and prints the statements that repair them. */

import { countWithNoun } from '../base/lib/counted.ts';
import { connectMany, type Databases } from '../client/index.ts';
import { checkDatabaseExists } from '../client/internal.ts';
import { checkDatabase, type CheckResult } from '../recovery/index.ts';
import { clientProtectionOf, CONNECTION_OPTIONS, serversOf } from './connection-options.ts';
import { MATCH_OPTIONS, matchOption, runOnMatchingDatabases } from './match.ts';
import { optionsHelp, parseArguments, type OptionValues } from './options.ts';
import { printLine, printNotice } from './print.ts';
import { PROGRESS_LINE_INTERVAL_MS, withProgress } from './progress.ts';
import { positionalArguments } from './usage.ts';

const OPTIONS = { ...MATCH_OPTIONS, ...CONNECTION_OPTIONS };

const UNCHECKED_EXIT_CODE = 3;

export const USAGE: string = `dqlite-node check -s <host:port,...> <database>
dqlite-node check -s <host:port,...> --match <pattern>

Compares each index and stored generated column with its table. Run it after an upgrade or rollback that changes SQLite,
and after restoring a point from before one. It lists duplicates, changed defaults and what it cannot check, and prints
the statements that repair the rest. It only reads, and does not block writers.

${optionsHelp(OPTIONS)}

Exit codes: 0 if everything was checked and is correct, 1 for a problem or a failure, 2 for a usage error, 3 if no
problem was found but something could not be checked.`;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const [database] = positionalArguments(positionals, matchOption(values) === undefined ? ['database'] : []);
  const access = { servers: serversOf(values), ...clientProtectionOf(values) };
  await using databases = await connectMany({ ...access, create: false, doubleQuotedStrings: true });
  return await (database === undefined ? checkMatching(databases, values) : checkOne(databases, database));
}

async function checkOne(databases: Databases, database: string): Promise<number> {
  const absent = await checkDatabaseExists(databases.cluster, database);
  if (absent !== undefined) throw absent;
  let redraw = (): void => {};
  // One table can take minutes, and the bar skips updates that follow each other closely.
  using _timer = setInterval(() => redraw(), process.stderr.isTTY ? 250 : PROGRESS_LINE_INTERVAL_MS);
  const result = await withProgress('checking', update =>
    checkDatabase(databases.get(database), {
      onProgress: (done, total, table) => {
        const detail = `table ${done + 1} of ${total}, ${table}`;
        redraw = () => (process.stderr.isTTY ? update(done, total, detail) : printNotice(`checking: ${detail}`));
      },
    }),
  );
  for (const line of resultLines(result)) printLine(line);
  printNotice(`${database}: ${summaryOf([result], countWithNoun(result.tables, 'table'))}`);
  return exitCodeOf([result]);
}

async function checkMatching(databases: Databases, values: OptionValues<typeof OPTIONS>): Promise<number> {
  let resultCode = 0;
  const code = await runOnMatchingDatabases<CheckResult>(values, {
    title: 'checking',
    resumeHint: 'their state is unknown',
    run: each => databases.each(each, db => checkDatabase(db, { signal: each.signal })),
    formatResult: resultLines,
    summary: results => {
      resultCode = exitCodeOf(results);
      return summaryOf(results, countWithNoun(results.length, 'database'));
    },
  });
  return code || resultCode;
}

function resultLines({ findings }: CheckResult): string[] {
  const repairs = findings.flatMap(({ repair }) => repair ?? []);
  return [
    ...findings.map(({ kind, text }) => `${kind}: ${text}`),
    ...(repairs.length === 0
      ? []
      : ['-- To repair, run these statements in order, and check again. They block writers.']),
    ...repairs.flatMap(({ sql, warnings }) => [...warnings.map(warning => `-- ${warning}`), sql]),
  ];
}

const countOf = (results: readonly CheckResult[], kind: string): number =>
  results.flatMap(({ findings }) => findings).filter(finding => finding.kind === kind).length;

function summaryOf(results: readonly CheckResult[], scope: string): string {
  const [problems, unchecked] = [countOf(results, 'problem'), countOf(results, 'unchecked')];
  const rest = unchecked === 0 ? '' : `, and ${countWithNoun(unchecked, 'item')} that could not be checked`;
  return `Found ${problems === 0 ? 'no problems' : countWithNoun(problems, 'problem')} in ${scope}${rest}.`;
}

function exitCodeOf(results: readonly CheckResult[]): number {
  if (countOf(results, 'problem') > 0) return 1;
  return countOf(results, 'unchecked') > 0 ? UNCHECKED_EXIT_CODE : 0;
}
