/** Tab completion for commands, tables, columns and SQL keywords. */

import { isBareIdentifier, KEYWORDS } from '../../base/sql/keywords.ts';
import { tokensOf } from '../../base/sql/tokens.ts';
import { quoteName } from '../../base/sql/quote.ts';
import { COMMAND_NAMES } from './commands.ts';
import { OUTPUT_MODES } from './modes.ts';
import type { SqlSession } from './session.ts';
import type { Shell } from './shell.ts';

/** Maps each table and view to its column names. */
export type TableColumns = ReadonlyMap<string, readonly string[]>;

/** The candidates, and the word that they complete. */
export type Completions = [candidates: string[], word: string];

const KEYWORDS_BEFORE_TABLE = /^(?:FROM|JOIN|INTO|UPDATE|TABLE|VIEW|REFERENCES)$/i;
/** Commands that take table names as arguments. */
const TABLE_COMMANDS = /^(?:dump|import|indexes|schema|tables)$/;
/** The timeout for completion queries. A longer wait would make the terminal seem frozen. */
const QUERY_TIMEOUT_MS = 1000;

const SCHEMA_QUERY = `SELECT t.name, c.name FROM sqlite_schema AS t LEFT JOIN pragma_table_info(t.name) AS c
  WHERE t.type IN ('table', 'view') AND t.name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY t.name, c.cid`;

const equalsIgnoreCase = (a: string, b: string): boolean => a.toLowerCase() === b.toLowerCase();

/** Returns the distinct names that start with `word`, quoted where necessary. */
function namesWithPrefix(word: string, names: Iterable<string>): string[] {
  const isQuoted = word.startsWith('"');
  const start = isQuoted ? word.slice(1).replaceAll('""', '"') : word;
  const found = [...new Set(names)].filter(name => equalsIgnoreCase(name.slice(0, start.length), start));
  return found.map(name => (isBareIdentifier(name) && !isQuoted ? name : quoteName(name)));
}

/** Completes the word at the end of `before`. `after` is the rest of the statement, which may name the tables. */
export function completeSql(before: string, after: string, names: TableColumns): Completions {
  const last = [...tokensOf(before)].at(-1);
  if (last?.missingDelimiter === "'") return [[], ''];
  const isTyped = last?.end === before.length && (last.kind === 'word' || last.missingDelimiter === '"');
  const word = isTyped ? before.slice(last.start) : '';
  const wordsOf = (text: string): string[] =>
    Array.from(tokensOf(text), ({ kind, start, end }) => {
      const token = text.slice(start, end);
      return kind === 'name' ? token.slice(1, -1).replaceAll('""', '"') : token;
    });
  const earlier = wordsOf(before.slice(0, before.length - word.length));
  const all = [...earlier, ...wordsOf(after)];
  const tableOf = (name: string): string | undefined => [...names.keys()].find(table => equalsIgnoreCase(table, name));
  const previous = earlier.at(-1) ?? '';
  if (previous === '.') {
    const owner = earlier.at(-2) ?? '';
    const isAlias = (position: number): boolean => equalsIgnoreCase(all[position] ?? '', owner);
    const isAliased = (i: number): boolean =>
      isAlias(i + 1) || (equalsIgnoreCase(all[i + 1] ?? '', 'AS') && isAlias(i + 2));
    const table = tableOf(owner) ?? all.map(tableOf).find((name, i) => name !== undefined && isAliased(i));
    return [namesWithPrefix(word, names.get(table ?? '') ?? []), word];
  }
  if (KEYWORDS_BEFORE_TABLE.test(previous)) return [namesWithPrefix(word, names.keys()), word];
  const mentioned = new Set(all.map(tableOf).filter(table => table !== undefined));
  const columns = [...(mentioned.size === 0 ? names.keys() : mentioned)].flatMap(table => names.get(table)!);
  const found = namesWithPrefix(word, [...columns, ...names.keys()]);
  if (found.length > 0 || word === '') return [found, word];
  const keywords = [...KEYWORDS].filter(keyword => equalsIgnoreCase(keyword.slice(0, word.length), word));
  return [word === word.toLowerCase() ? keywords.map(keyword => keyword.toLowerCase()) : keywords, word];
}

export class TabCompleter {
  readonly #shell: Shell;
  /** A separate session, so that completion does not disturb a running statement or a transaction. */
  #session: SqlSession | undefined = undefined;
  #database = '';

  constructor(shell: Shell) {
    this.#shell = shell;
  }

  /** Completes the word before the cursor. `pending` holds the statement's earlier lines. Never rejects. */
  async complete(pending: string, before: string, after: string): Promise<Completions> {
    try {
      if (pending !== '' || !/^\s*\./.test(before))
        return completeSql(pending + before, after, await this.#loadTableColumns());
      return await this.#completeCommand(before);
    } catch {
      return [[], ''];
    }
  }

  async #completeCommand(line: string): Promise<Completions> {
    const [, name, word = ''] = /^\s*\.(\w+)\s+(?:.*\s)?(\S*)$/.exec(line) ?? [];
    if (name === undefined) {
      const typed = line.trimStart();
      return [COMMAND_NAMES.map(command => `.${command} `).filter(command => command.startsWith(typed)), typed];
    }
    const values = await this.#argumentCandidates(name);
    return [values.filter(value => equalsIgnoreCase(value.slice(0, word.length), word)), word];
  }

  async #argumentCandidates(command: string): Promise<readonly string[]> {
    if (command === 'mode') return OUTPUT_MODES;
    if (TABLE_COMMANDS.test(command)) return [...(await this.#loadTableColumns()).keys()];
    if (command !== 'open') return [];
    const databases = await this.#shell.cluster.databases({ timeoutMs: QUERY_TIMEOUT_MS });
    return databases.map(({ name }) => name);
  }

  async #loadTableColumns(): Promise<TableColumns> {
    const shell = this.#shell;
    const names = new Map<string, string[]>();
    // Use the shell's session if it has uncommitted changes, because other sessions cannot see its new tables.
    const usesShellSession = shell.hasUncommittedChanges && !shell.isRunning;
    const { batches } = usesShellSession
      ? await shell.query(SCHEMA_QUERY)
      : await (await this.#ensureSession()).query(SCHEMA_QUERY);
    for await (const rows of batches) {
      for (const [table, column] of rows as [string, string | null][]) {
        const columns = names.getOrInsert(table, []);
        if (column !== null) columns.push(column);
      }
    }
    return names;
  }

  async #ensureSession(): Promise<SqlSession> {
    const { database } = this.#shell;
    if (this.#session?.isBroken !== false || this.#database !== database) {
      this.close();
      this.#session = await this.#shell.openSession(() => AbortSignal.timeout(QUERY_TIMEOUT_MS));
      this.#database = database;
    }
    return this.#session;
  }

  close(): void {
    this.#session?.close();
    this.#session = undefined;
  }
}
