/** The dot-commands: a subset of the `sqlite3` commands, plus the commands of go-dqlite's shell. */

import { existsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { systemErrorText } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { onOneLine } from '../../base/lib/terminal-text.ts';
import {
  RESPONSE_TIMEOUT_MS,
  describeServers,
  listDatabases,
  parseServerAddress,
  parseServerId,
  resolveServer,
  parseServerRole,
  transferLeadership,
  type TextTable,
} from './cluster-admin.ts';
import { checkDatabaseExists } from '../../client/internal.ts';
import { likeAny, SqlDump, type DumpOptions, statementText, queryStrings } from './dump.ts';
import { IMPORT_HELP, IMPORT_USAGE, importFile } from './import-command.ts';
import { fileText } from './io.ts';
import { OUTPUT_MODES, type OutputMode } from './modes.ts';
import { asyncItems } from './session.ts';
import { ShellScript } from './script.ts';
import { AlreadyReported, type Shell } from './shell.ts';
import { displayWidth, padEnd } from './width.ts';

interface Command {
  readonly usage: string;
  readonly help: string;
  readonly details?: readonly string[];
  readonly argumentCount: readonly [min: number, max: number];
  /** The names of the command's flags. If undefined, words that start with a dash are ordinary arguments. */
  readonly options?: readonly string[];
  readonly run: (shell: Shell, args: readonly string[], options: ReadonlySet<string>) => Promise<void> | void;
}

const MAX_SCRIPT_DEPTH = 16;
const TERMINAL_COLUMNS = 80;
const HELP_COLUMN = 21;

const COMMANDS: Readonly<Record<string, Command>> = {
  add: {
    usage: 'ID ADDRESS',
    help: 'add a server to the cluster as a spare',
    argumentCount: [2, 2],
    run: (shell, [id, address]) =>
      shell.cluster.add({ id: parseServerId(id!), address: parseServerAddress(address!) }, { signal: shell.signal }),
  },
  assign: {
    usage: 'SERVER ROLE',
    help: 'set the role of a server (address or id): voter, standby or spare',
    argumentCount: [2, 2],
    run: async ({ cluster, signal }, [server, roleName]) => {
      const role = parseServerRole(roleName!);
      await cluster.assign((await resolveServer(cluster, server!, signal)).id, role, { signal });
    },
  },
  bail: {
    usage: 'on|off',
    help: 'stop a script at the first error (default: on)',
    argumentCount: [1, 1],
    run: async (shell, [value]) => {
      if (!parseOnOff(value!)) await shell.scriptForeignKeys.endDeferredCheck();
      shell.stopsAtErrors = parseOnOff(value!);
    },
  },
  cluster: {
    usage: '',
    help: 'list the cluster members',
    argumentCount: [0, 0],
    run: async shell => {
      const servers = await shell.cluster.servers({ signal: shell.signal });
      const rows = servers.map(({ id, address, role }) => [id, address, role]);
      await showTable(shell, { columns: ['id', 'address', 'role'], rows });
    },
  },
  databases: {
    usage: '',
    help: 'list the databases and their sizes',
    argumentCount: [0, 0],
    run: async shell => showTable(shell, await listDatabases(shell.cluster, shell.signal)),
  },
  describe: {
    usage: '[ADDRESS]',
    help: "show a server's failure domain and weight",
    argumentCount: [0, 1],
    run: async (shell, [address]) => showTable(shell, await describeServers(shell.cluster, address, shell.signal)),
  },
  dump: {
    usage: '[PATTERN...]',
    help: 'dump the database as SQL, or only tables that match a LIKE pattern',
    details: [
      '--data-only: only INSERT statements; --nosys: omit sqlite_sequence and statistics',
      '--newlines: do not escape newlines; --preserve-rowids: include rowids',
      '.dump ADDRESS [DATABASE]: download the database file from that server',
    ],
    options: ['data-only', 'newlines', 'nosys', 'preserve-rowids'],
    argumentCount: [0, Infinity],
    run: (shell, args, options) =>
      args[0] !== undefined && /^@|:/.test(args[0])
        ? dumpFiles(shell, args[0], args[1])
        : dumpAsSql(shell, {
            patterns: args,
            dataOnly: options.has('data-only'),
            newlines: options.has('newlines'),
            noSystem: options.has('nosys'),
            rowids: options.has('preserve-rowids'),
          }),
  },
  headers: {
    usage: 'on|off',
    help: 'print column names in csv and list modes',
    argumentCount: [1, 1],
    run: (shell, [value]) => {
      shell.format = { ...shell.format, headers: parseOnOff(value!) };
    },
  },
  help: { usage: '', help: 'show this help', argumentCount: [0, 1], run: shell => shell.print(helpText()) },
  import: {
    usage: IMPORT_USAGE,
    help: 'import a CSV file into a table, in one transaction by default',
    details: IMPORT_HELP,
    argumentCount: [2, Infinity],
    run: importFile,
  },
  indexes: {
    usage: '[TABLE]',
    help: 'list the indexes of all tables, or of those that match a LIKE pattern',
    options: [],
    argumentCount: [0, 1],
    run: (shell, patterns) => showObjectNames(shell, `type = 'index' AND ${likeAny(['tbl_name'], patterns)}`),
  },
  leader: {
    usage: '',
    help: 'show the address of the leader',
    argumentCount: [0, 0],
    run: async shell => shell.print(`${(await shell.cluster.leader({ signal: shell.signal })).address}\n`),
  },
  mode: {
    usage: 'MODE [TABLE]',
    help: `print results as ${OUTPUT_MODES.slice(0, 6).join(', ')},`,
    details: [`${OUTPUT_MODES.slice(6).join(', ')} (into TABLE)`],
    options: [],
    argumentCount: [1, 2],
    run: (shell, [mode, table]) => {
      if (!(OUTPUT_MODES as readonly string[]).includes(mode!)) {
        throw new DqliteError('USAGE', `invalid mode "${mode}": expected one of ${OUTPUT_MODES.join(', ')}`);
      }
      shell.format = { ...shell.format, mode: mode as OutputMode, table, separator: undefined };
    },
  },
  nullvalue: {
    usage: 'TEXT',
    help: 'print TEXT in place of NULL values',
    argumentCount: [1, 1],
    run: (shell, [nullText]) => {
      shell.format = { ...shell.format, nullText };
    },
  },
  once: {
    usage: 'FILE',
    help: 'write the output of the next statement or command to a file',
    options: [],
    argumentCount: [1, 1],
    run: (shell, [file]) => shell.redirectOutput(file, true),
  },
  open: {
    usage: 'DATABASE',
    help: 'switch to another database',
    options: [],
    argumentCount: [1, 1],
    run: (shell, [database]) => shell.open(database!),
  },
  output: {
    usage: '[FILE]',
    help: 'write results to a file; without FILE, to standard output',
    options: [],
    argumentCount: [0, 1],
    run: (shell, [file]) => shell.redirectOutput(file === 'stdout' ? undefined : file),
  },
  print: {
    usage: 'TEXT...',
    help: 'print a string',
    argumentCount: [0, Infinity],
    run: (shell, args) => shell.print(`${args.join(' ')}\n`),
  },
  quit: {
    usage: '[CODE]',
    help: 'exit the shell (or press Ctrl-D)',
    argumentCount: [0, 1],
    run: (shell, [code = '0']) => {
      if (!/^\d{1,3}$/.test(code) || Number(code) > 255)
        throw new DqliteError('USAGE', `invalid exit code "${code}": expected 0 to 255`);
      shell.hasQuit = true;
      shell.exitCode = Number(code);
    },
  },
  read: {
    usage: 'FILE',
    help: 'run the SQL and commands in a file, stopping at the first error',
    options: [],
    argumentCount: [1, 1],
    run: async (shell, [file]) => {
      if (shell.scriptDepth === MAX_SCRIPT_DEPTH)
        throw new DqliteError('USAGE', `.read is nested more than ${MAX_SCRIPT_DEPTH} levels deep`);
      const wasInTransaction = shell.inTransaction;
      shell.scriptDepth++;
      try {
        const succeeded = await new ShellScript(shell, file).runFile(fileText(file, shell.options.encoding));
        if (!succeeded) throw new AlreadyReported();
        if (shell.scriptDepth === 1 && shell.options.isInteractive && !wasInTransaction && shell.inTransaction) {
          shell.notify(
            '(the file left a transaction open: run COMMIT to save its changes or ROLLBACK to discard them)\n',
          );
        }
      } finally {
        shell.scriptDepth--;
      }
    },
  },
  remove: {
    usage: 'SERVER',
    help: 'remove a server (address or id) from the cluster',
    argumentCount: [1, 1],
    run: async ({ cluster, signal }, [server]) =>
      cluster.remove((await resolveServer(cluster, server!, signal)).id, { signal }),
  },
  schema: {
    usage: '[PATTERN]',
    help: 'print the CREATE statements of all tables, or of those that match a LIKE pattern',
    // --nosys is accepted but has no effect, because SQLite's internal tables are always omitted.
    options: ['nosys'],
    argumentCount: [0, 1],
    run: async (shell, patterns) => {
      const rows = await queryStrings(
        shell.query,
        `SELECT sql FROM sqlite_master WHERE sql IS NOT NULL AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' AND ${likeAny(['name', 'tbl_name'], patterns)} ORDER BY rowid`,
      );
      if (rows.length === 0) await shell.warnOfNewDatabase(true);
      await shell.print(rows.map(([sql = '']) => statementText(sql)).join(''));
    },
  },
  separator: {
    usage: 'TEXT',
    help: 'set the column separator for csv and list modes, such as "\\t"',
    argumentCount: [1, 1],
    run: (shell, [separator]) => {
      shell.format = { ...shell.format, separator: separator!.replaceAll(String.raw`\t`, '\t') };
    },
  },
  tables: {
    usage: '[PATTERN]',
    help: 'list tables and views, or only those that match a LIKE pattern',
    options: [],
    argumentCount: [0, 1],
    run: (shell, patterns) => showObjectNames(shell, `type IN ('table', 'view') AND ${likeAny(['name'], patterns)}`),
  },
  timer: {
    usage: 'on|off',
    help: 'show how long each statement takes',
    argumentCount: [1, 1],
    run: (shell, [value]) => {
      shell.isTimerOn = parseOnOff(value!);
    },
  },
  transfer: {
    usage: '[SERVER]',
    help: 'transfer leadership to a voter (address or id; default: any voter)',
    argumentCount: [0, 1],
    run: ({ cluster, signal }, [server]) => transferLeadership(cluster, server, signal),
  },
  weight: {
    usage: 'ADDRESS N',
    help: 'set the weight of a server',
    argumentCount: [2, 2],
    run: ({ cluster, signal }, [address, weight]) => {
      if (!/^\d{1,19}$/.test(weight!))
        throw new DqliteError('USAGE', `invalid weight "${weight}": expected an integer`);
      return cluster.weight(BigInt(weight!), address, { signal, timeoutMs: RESPONSE_TIMEOUT_MS });
    },
  },
};

const ALIASES: Readonly<Record<string, string>> = { exit: 'quit', indices: 'indexes', header: 'headers', s: 'schema' };

export const COMMAND_NAMES: readonly string[] = Object.keys(COMMANDS);

/** Commands that are ignored, because they only affect sqlite3's timeouts and diagnostic output. */
const IGNORED_COMMANDS: ReadonlySet<string> = new Set(
  'auth binary changes crlf dbconfig echo eqp explain limit log progress prompt scanstats stats timeout trace width'.split(
    ' ',
  ),
);

const EXPORT_HINT = 'use "dqlite-node export -s SERVER DATABASE FILE" to save a database to a file';
const IMPORT_HINT = 'use "dqlite-node import -s SERVER DATABASE FILE" to load a database file';
const USE_SYSTEM_SHELL = 'use your system shell instead';

/** The sqlite3 commands that are not supported, each with its hint. */
const UNSUPPORTED_COMMAND_HINTS: Readonly<Record<string, string>> = {
  backup: EXPORT_HINT,
  clone: EXPORT_HINT,
  save: EXPORT_HINT,
  restore: IMPORT_HINT,
  connection: 'use .open to switch to another database',
  cd: USE_SYSTEM_SHELL,
  shell: USE_SYSTEM_SHELL,
  system: USE_SYSTEM_SHELL,
  fullschema: 'use .schema for the schema, and .dump for the ANALYZE statistics',
  show: 'use PRAGMA statements to show the database settings',
  load: 'loadable extensions are not supported',
  parameter: 'write the parameter values directly in the SQL',
};

/** Returns whether an sqlite3 command is ignored here. Throws DqliteError if it is unsupported. */
function isIgnoredCommand(command: string): boolean {
  if (Object.hasOwn(UNSUPPORTED_COMMAND_HINTS, command)) {
    throw new DqliteError('USAGE', `.${command} is not supported`, { hint: UNSUPPORTED_COMMAND_HINTS[command] });
  }
  return IGNORED_COMMANDS.has(command);
}

/** Runs a dot-command, which can be abbreviated to any unique prefix. Rejects with DqliteError. */
export async function runCommand(shell: Shell, line: string): Promise<void> {
  const [word = '', ...rest] = splitWords(line.slice(1).replace(/(?<=\S);$/, ''));
  const isCommand = (name: string): boolean => Object.hasOwn(COMMANDS, name);
  const alias = Object.hasOwn(ALIASES, word) ? ALIASES[word]! : word;
  if (!isCommand(alias) && isIgnoredCommand(word)) {
    if (rest[0] === 'on' || rest[0] === 'full') shell.notify(`(.${word} has no effect in this shell)\n`);
    return;
  }
  const names = isCommand(alias) ? [alias] : COMMAND_NAMES.filter(name => word !== '' && name.startsWith(word));
  if (names.length !== 1) {
    const suggestion =
      names.length === 0 ? 'see .help' : `the abbreviation matches ${names.map(name => `.${name}`).join(', ')}`;
    throw new DqliteError('USAGE', `unknown command ".${word}": ${suggestion}`);
  }
  const name = names[0]!;
  const { usage, argumentCount: count, options, run } = COMMANDS[name]!;
  const given = new Set<string>();
  const args = options === undefined ? rest : rest.filter(arg => !tryAddOption(arg, name, options, given));
  if (args.length < count[0] || args.length > count[1]) {
    throw new DqliteError('USAGE', `usage: .${name}${usage === '' ? '' : ` ${usage}`}`);
  }
  await run(shell, args, given);
}

/** Returns whether an argument is an option, and adds its name to `given`. Throws DqliteError USAGE if it is unknown. */
function tryAddOption(arg: string, command: string, options: readonly string[], given: Set<string>): boolean {
  // sqlite3 accepts one dash or two.
  const option = /^--?(.+)$/.exec(arg)?.[1];
  if (option === undefined) return false;
  if (!options.includes(option)) {
    throw new DqliteError('USAGE', `unknown option ${arg} for .${command}`, {
      hint: options.length === 0 ? undefined : `valid options are ${options.map(name => `--${name}`).join(', ')}`,
    });
  }
  given.add(option);
  return true;
}

function helpText(): string {
  const lines = Object.entries(COMMANDS).map(([name, { usage, help, details: more = [] }]) => {
    const head = `.${name}${usage === '' ? '' : ` ${usage}`}`;
    const body = [help, ...more].join(`\n${' '.repeat(HELP_COLUMN)}`);
    return `${head.length < HELP_COLUMN ? head.padEnd(HELP_COLUMN) : `${head}\n${' '.repeat(HELP_COLUMN)}`}${body}`;
  });
  return `${lines.join('\n')}

SQL statements end with a semicolon and can span lines. Ctrl-C interrupts a running statement. Ctrl-D exits.
`;
}

function parseOnOff(value: string): boolean {
  if (/^(on|yes|true|1)$/i.test(value)) return true;
  if (/^(off|no|false|0)$/i.test(value)) return false;
  throw new DqliteError('USAGE', `expected on or off, not "${value}"`);
}

async function showTable(shell: Shell, { columns, rows }: TextTable): Promise<void> {
  await shell.show({ columns, batches: asyncItems(rows) });
}

/** Prints the names of the matching schema objects: in columns on a terminal, otherwise one per line. */
async function showObjectNames(shell: Shell, condition: string): Promise<void> {
  const rows = await queryStrings(
    shell.query,
    `SELECT name FROM sqlite_master WHERE ${condition} AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY name`,
  );
  if (rows.length === 0) await shell.warnOfNewDatabase(true);
  const names = rows.map(([name = '']) => onOneLine(name));
  const width = Math.max(0, ...names.map(displayWidth)) + 2;
  const columnCount = shell.output.isTerminal
    ? Math.max(1, Math.floor((shell.output.columns ?? TERMINAL_COLUMNS) / width))
    : 1;
  const rowCount = Math.ceil(names.length / columnCount);
  for (let line = 0; line < rowCount; line++) {
    const cells = names.filter((_, position) => position % rowCount === line);
    await shell.print(
      `${cells
        .map(name => padEnd(name, width))
        .join('')
        .trimEnd()}\n`,
    );
  }
}

/** Dumps everything in one read transaction, so that the dump is consistent. */
async function dumpAsSql(shell: Shell, options: DumpOptions): Promise<void> {
  const session = await shell.session();
  const ownsTransaction = await session.begin();
  try {
    // An open transaction may be creating the database.
    const absent = ownsTransaction ? await checkDatabaseExists(shell.cluster, shell.database) : undefined;
    if (absent !== undefined) throw absent;
    const target = {
      query: shell.query,
      exec: (sql: string) => session.exec(sql),
      write: (text: string) => shell.print(text),
      warn: (text: string) => shell.notify(`(${text})\n`),
    };
    await new SqlDump(target, options).run();
  } finally {
    if (ownsTransaction) await session.rollback();
  }
}

/** Writes the files of a database to the current directory, as go-dqlite's shell does. */
async function dumpFiles(shell: Shell, address: string, database = shell.database): Promise<void> {
  for (const { name, content } of await shell.cluster.dump(database, address, { signal: shell.signal })) {
    // Write into the current directory, and skip an empty WAL.
    const file = path.basename(name);
    if (content.length === 0 && file.endsWith('-wal')) continue;
    const journal = [`${file}-wal`, `${file}-journal`].find(existsSync);
    if (journal !== undefined)
      throw new DqliteError(
        'IO',
        `cannot write ${file}: SQLite would treat the existing file ${journal} as its journal`,
      );
    try {
      await writeFile(file, content, { flag: 'wx' });
    } catch (error) {
      throw new DqliteError('IO', `cannot write ${file}: ${systemErrorText(error)}`, { cause: error });
    }
    await shell.print(`${file}: ${content.length} bytes\n`);
  }
}

/** The C escape sequences that sqlite3 accepts inside double quotes. */
const ESCAPES: Readonly<Record<string, string>> = { a: '\x07', b: '\b', t: '\t', n: '\n', v: '\v', f: '\f', r: '\r' };

/** Returns the words of a command. They are separated by spaces, and can be quoted. */
export function splitWords(line: string): string[] {
  return [...line.matchAll(/'((?:[^']|'')*)'|"((?:[^"\\]|\\.)*)"|(\S+)/g)].map(
    ([, single, double, bare]) =>
      single?.replaceAll("''", "'") ?? (double === undefined ? bare! : decodeEscapes(double)),
  );
}

function decodeEscapes(text: string): string {
  return text.replaceAll(
    /\\(?:x([\da-f]{1,2})|([0-7]{1,3})|(.))/gi,
    (_all, hex?: string, octal?: string, letter = '') => {
      if (hex !== undefined) return String.fromCodePoint(Number.parseInt(hex, 16));
      if (octal !== undefined) return String.fromCodePoint(Number.parseInt(octal, 8) & 0xff);
      return ESCAPES[letter] ?? letter;
    },
  );
}
