/**
 * Warns if the modifiers 'localtime' and 'utc' have different results in this thread and on the leader. SQLite takes the
 * time zone of whichever thread runs a statement, so one column could get values from both zones.
 */

import { realClock } from '../../../base/host/index.ts';
import type { RawValue } from '../connection.ts';
import { printNotice } from '../print.ts';
import type { ThreadMethods } from './messages.ts';

const MODIFIER = /['"](?:localtime|utc)['"]/i;
const DATE_FUNCTION_CALL = /^(?:date|time|datetime|julianday|unixepoch|strftime)\s*\($/i;
/** Matches quoted text, comments and parentheses. An opening parenthesis includes the name before it. */
const TOKEN = /'[^']*'|"[^"]*"|--.*|\/\*[^]*?(?:\*\/|$)|\b\w+\s*\(|[()]/g;

const HALF_YEAR_SECONDS = 182 * 86_400;
const OFFSET_QUERY = `SELECT (unixepoch(column1, 'unixepoch', 'localtime') - column1) / 60 FROM (VALUES (?), (?))`;
const DEFINITIONS_QUERY = `SELECT sql FROM sqlite_schema WHERE sql LIKE '%localtime%' OR sql LIKE '%utc%'`;

/** Whether `sql` passes 'localtime' or 'utc' to a date function. Elsewhere, 'UTC' is an ordinary value. */
function usesTimeZone(sql: string): boolean {
  if (!MODIFIER.test(sql)) return false;
  const openCalls: string[] = [];
  for (const [token] of sql.matchAll(TOKEN)) {
    if (token === ')') openCalls.pop();
    else if (/^['"]/.test(token)) {
      if (MODIFIER.test(token) && openCalls.some(call => DATE_FUNCTION_CALL.test(call))) return true;
    } else if (/^[\w(]/.test(token)) openCalls.push(token);
  }
  return false;
}

function formatOffset(minutes: number): string {
  const pad = (value: number): string => String(Math.floor(value)).padStart(2, '0');
  return `UTC${minutes < 0 ? '-' : '+'}${pad(Math.abs(minutes) / 60)}:${pad(Math.abs(minutes) % 60)}`;
}

/** No method blocks or throws, because local reads must keep working without a leader. */
export class TimeZoneCheck {
  readonly #queryLeader: ThreadMethods['query'];
  /** The compared times, in Unix seconds. Two zones can have the same offset in one season only. */
  readonly #times: readonly number[];
  readonly #checkedSchemas = new Set<string>();
  /** The application's offsets at the latest comparison. The application can change `TZ` while it runs. */
  #comparedOffsets = '';
  #hasWarned = false;

  constructor(queryLeader: ThreadMethods['query']) {
    this.#queryLeader = queryLeader;
    const now = Math.floor(realClock.wallMs() / 1000);
    this.#times = [now, now + HALF_YEAR_SECONDS];
  }

  /** Checks a statement, a script or the definition of a schema object. */
  checkSql(database: string, sql: string): void {
    if (!this.#hasWarned && usesTimeZone(sql)) void this.#compare(database);
  }

  /** Checks a database's schema once, for a driver that does not load it. */
  async checkSchema(database: string): Promise<void> {
    if (this.#hasWarned || this.#checkedSchemas.has(database)) return;
    this.#checkedSchemas.add(database);
    const definitions = await this.#query(database, DEFINITIONS_QUERY, []);
    if (definitions === undefined) this.#checkedSchemas.delete(database);
    for (const sql of definitions ?? []) this.checkSql(database, String(sql));
  }

  async #compare(database: string): Promise<void> {
    const local = this.#times.map(seconds => formatOffset(-new Date(seconds * 1000).getTimezoneOffset()));
    if (local.join() === this.#comparedOffsets) return;
    this.#comparedOffsets = local.join();
    const minutes = await this.#query(database, OFFSET_QUERY, this.#times);
    if (minutes === undefined) this.#comparedOffsets = '';
    const leader = minutes?.map(offset => formatOffset(Number(offset))) ?? [];
    const i = leader.findIndex((offset, at) => offset !== local[at]);
    if (i === -1 || this.#hasWarned) return;
    this.#hasWarned = true;
    printNotice(
      `dqlite-node: SQL for the database ${database} uses 'localtime' or 'utc'. The time zone ` +
        `${i === 0 ? 'is' : 'in six months is'} ${local[i]} in this application, but ${leader[i]} on the leader. ` +
        "Statements that the leader runs use the leader's zone. " +
        'Set the same TZ in the environment of the application, of every node and of "dqlite-node run"',
    );
  }

  /** Resolves with the first column of a query on the leader, or with undefined if the query fails. */
  async #query(database: string, sql: string, values: readonly number[]): Promise<RawValue[] | undefined> {
    const reply = await this.#queryLeader(database, sql, values).catch(() => undefined);
    return (reply?.value as RawValue[][] | undefined)?.map(([value]) => value!);
  }
}
