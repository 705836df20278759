/** `dqlite-node sql`: an interactive SQL shell, which can also run a script. */

import { openRestorePoint, restorePointOptionsOf, ARCHIVE_READER_OPTIONS } from './archive-reader.ts';
import { CONNECTION_OPTIONS } from './connection-options.ts';
import { clusterOrDevelopmentTargetOf, DEVELOPMENT_HELP } from './development.ts';
import { atOption } from './restore-point.ts';
import { choice, flag, customOption, text, optionsHelp, parseArguments, checkDependentOptions } from './options.ts';
import type { OptionValues } from './options.ts';
import { runCommand } from './shell/commands.ts';
import { TabCompleter } from './shell/completion.ts';
import { LineEditor } from './shell/editor.ts';
import { ShellOutput, OutputClosed, fileText } from './shell/io.ts';
import { OUTPUT_MODES, type OutputMode } from './shell/modes.ts';
import { ShellScript } from './shell/script.ts';
import { asyncItems } from './shell/session.ts';
import { Shell } from './shell/shell.ts';
import { UsageError } from './usage.ts';

const onOffOption = customOption('on|off', (name, value) => {
  if (value !== 'on' && value !== 'off') throw new UsageError(`--${name} must be on or off, not "${value}"`);
  return value === 'on';
});

const OPTIONS = {
  mode: choice(
    'MODE',
    OUTPUT_MODES,
  )`output format: ${OUTPUT_MODES.join(', ')} (default: box on a terminal, otherwise list)`,
  json: flag`short for --mode json`,
  csv: flag`short for --mode csv`,
  headers: onOffOption`print column names (default: on in csv mode, off in list mode)`,
  'no-create': flag`fail if the database does not exist, instead of creating it with the first write`,
  'double-quoted-strings': flag`treat a double-quoted name that is not a column as a string (needed for old dumps)`,
  'foreign-keys': onOffOption`enforce foreign keys (default: on, but a script that defines tables may load child rows first
    and rebuild tables)`,
  encoding: text('NAME')`encoding of scripts that are not UTF-8 and have no byte-order mark, such as windows-1252`,
  at: text('TIME')`query the database as it was at a restore point: "10 minutes ago", 2026-12-24T09:30, or a log entry
    number. Requires an archive`,
  ...CONNECTION_OPTIONS,
  ...ARCHIVE_READER_OPTIONS,
};

export const USAGE: string = `dqlite-node sql [-s <host:port,...>] <database> [sql] [options]

Runs the SQL argument. Without one, it opens an interactive shell on a terminal (enter .help for its commands), or runs
standard input as a script and stops at the first error.
${DEVELOPMENT_HELP}

${optionsHelp(OPTIONS)}

Exit codes: 0 on success, 1 if a statement or the connection failed, 2 for a usage error, 130 if interrupted.
The shell history is stored in ~/.dqlite_node_history, or in the file specified by DQLITE_NODE_HISTORY.`;

const INTERRUPTED_EXIT_CODE = 130;

/** Matches SQL or a dot-command passed by mistake as the database name. The check is skipped if an SQL argument follows. */
const LOOKS_LIKE_SQL =
  /^\s*(?:(?:ALTER|ANALYZE|CREATE|DELETE|DROP|EXPLAIN|INSERT|PRAGMA|REINDEX|REPLACE|SELECT|UPDATE|VACUUM|VALUES|WITH)(?:[\s;(]|$)|\.[a-z]+(?:\s|$))/i;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const at = atOption(values.at);
  checkDependentOptions(values, 'at', Object.keys(ARCHIVE_READER_OPTIONS));
  const [database, text, ...more] = positionals;
  if (database === undefined || database === '') throw new UsageError('missing <database>');
  if (text === undefined && LOOKS_LIKE_SQL.test(database)) {
    throw new UsageError(`"${database}" looks like SQL: put the database name before it`);
  }
  if (text !== undefined && /^[^\s;]+\.sql$/i.test(text)) {
    throw new UsageError(`"${text}" looks like a file name: use < ${text} to run the file as a script`);
  }
  if (more.length > 0) throw new UsageError(`unexpected argument "${more[0]}": put the SQL in quotes`);
  const output = new ShellOutput(process.stdout);
  const isInteractive = text === undefined && process.stdin.isTTY && output.isTerminal;
  const past = at === undefined ? undefined : await openRestorePoint(restorePointOptionsOf(values, at));
  const shell = new Shell({
    ...(past?.access(database) ?? (await clusterOrDevelopmentTargetOf(values))),
    database,
    output,
    notify: text => void process.stderr.write(text),
    mode: chosenMode(values) ?? (output.isTerminal ? 'box' : 'list'),
    headers: values.headers,
    doubleQuotedStrings: values['double-quoted-strings'] === true,
    create: values['no-create'] !== true,
    foreignKeys: values['foreign-keys'],
    encoding: values.encoding,
    isInteractive,
    reportsChanges: isInteractive || (text !== undefined && output.isTerminal),
    command: runCommand,
  });
  try {
    const { address } = await shell.session();
    const where = past === undefined ? `at ${address}` : `as of entry ${past.entry} (read-only)`;
    if (isInteractive) return await runInteractive(shell, `${database} ${where}; enter .help for a list of commands\n`);
    return await runScript(shell, text);
  } catch (error) {
    if (error instanceof OutputClosed) return 1;
    throw error;
  } finally {
    shell.close();
    await past?.close();
    await shell.redirectOutput(undefined);
  }
}

function chosenMode(values: OptionValues<typeof OPTIONS>): OutputMode | undefined {
  const chosen = [values.mode, values.json && 'json', values.csv && 'csv'].filter(Boolean) as OutputMode[];
  if (chosen.length > 1) throw new UsageError('use only one of --mode, --json and --csv');
  return chosen[0];
}

async function runScript(shell: Shell, text: string | undefined): Promise<number> {
  let isInterrupted = false;
  const interrupt = (): void => {
    // If no statement is running, the shell is waiting for input, so exit immediately.
    if (!shell.interrupt()) process.exit(INTERRUPTED_EXIT_CODE);
    isInterrupted = true;
  };
  process.on('SIGINT', interrupt);
  try {
    const succeeded =
      text === undefined
        ? await new ShellScript(shell, 'the input').runFile(fileText(undefined, shell.options.encoding))
        : await new ShellScript(shell, undefined).runFile(asyncItems(text));
    if (isInterrupted && !succeeded) return INTERRUPTED_EXIT_CODE;
    if (shell.hasQuit && shell.exitCode !== 0) return shell.exitCode;
    if (!succeeded || shell.hasQuit || !shell.hasUncommittedChanges) return succeeded && !shell.hasFailed ? 0 : 1;
    shell.notify('Error: the SQL left a transaction open, so its changes were rolled back\n');
    shell.notify('  hint: if this is a dump, it is truncated; otherwise add COMMIT\n');
    return 1;
  } finally {
    process.off('SIGINT', interrupt);
    process.stdin.destroy();
  }
}

async function runInteractive(shell: Shell, greeting: string): Promise<number> {
  const script = new ShellScript(shell, undefined);
  const completion = new TabCompleter(shell);
  const interrupted = (): void => {
    if (shell.interrupt()) return;
    process.stdout.write('^C\n');
    editor.clear();
    script.reset();
    editor.cancelReadLine();
  };
  const editor = new LineEditor(interrupted, (before, after) => completion.complete(script.pending, before, after));
  try {
    await shell.print(greeting);
    await shell.warnOfNewDatabase();
    while (!shell.hasQuit) {
      const line = await editor.readLine(script.prompt);
      if (line === undefined) {
        await shell.print('\n');
        break;
      }
      await script.runLine(`${line}\n`);
    }
  } finally {
    editor.close();
    completion.close();
  }
  return shell.exitCode;
}
