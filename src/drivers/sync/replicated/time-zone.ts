/**
 * The modifiers 'localtime' and 'utc' must use the application's time zone, also in statements that the leader runs (design rules,
 * "Time zones"). This module names that zone, and warns if a leader cannot use it.
 */

import { realClock } from '../../../base/host/index.ts';
import { clientZone, fixedZoneName } from '../../../base/lib/time-zones.ts';
import type { RawValue } from '../connection.ts';
import { checkZoneVariable, usesTimeZone } from '../local-time.ts';
import { printNotice } from '../print.ts';
import type { ThreadMethods } from './messages.ts';

const HALF_YEAR_SECONDS = 182 * 86_400;
const OFFSET_QUERY = `SELECT (unixepoch(column1, 'unixepoch', 'localtime') - column1) / 60 FROM (VALUES (?), (?))`;
const DEFINITIONS_QUERY = `SELECT sql FROM sqlite_schema WHERE sql LIKE '%localtime%' OR sql LIKE '%utc%'`;

const formatOffset = (minutes: number): string => fixedZoneName(minutes).replace('GMT', 'UTC');

let knownZone: { readonly variable: string | undefined; readonly minutes: number; readonly name: string } | undefined;

/** Returns this thread's zone as a leader accepts it. It is cheap unless the application has changed `TZ`. */
export function applicationTimeZone(): string {
  const nowMs = realClock.wallMs();
  const [variable, minutes] = [process.env['TZ'], -new Date(nowMs).getTimezoneOffset()];
  if (knownZone !== undefined && knownZone.variable === variable && knownZone.minutes === minutes)
    return knownZone.name;
  // A POSIX zone such as JST-9 has no name, and Node.js treats it as a fixed offset.
  const named = (new Intl.DateTimeFormat().resolvedOptions().timeZone as string | undefined) ?? '';
  const name = clientZone(named)?.(nowMs) === minutes * 60_000 ? named : fixedZoneName(minutes);
  knownZone = { variable, minutes, name };
  return name;
}

/** No method blocks or throws, because local reads must keep working without a leader. */
export class TimeZoneCheck {
  readonly #queryLeader: ThreadMethods['queryWithoutZone'];
  /** The compared times, in Unix seconds. Two zones can have the same offset in one season only. */
  readonly #times: readonly number[];
  readonly #checkedSchemas = new Set<string>();
  /** The application's offsets at the latest comparison. The application can change `TZ` while it runs. */
  #comparedOffsets = '';
  #hasWarned = false;

  constructor(queryLeader: ThreadMethods['queryWithoutZone']) {
    this.#queryLeader = queryLeader;
    const now = Math.floor(realClock.wallMs() / 1000);
    this.#times = [now, now + HALF_YEAR_SECONDS];
  }

  /** Checks a statement, a script or the definition of a schema object. */
  checkSql(database: string, sql: string): void {
    if (!usesTimeZone(sql)) return;
    checkZoneVariable();
    if (!this.#hasWarned) void this.#compare(database);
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
        "This leader cannot use the application's zone. Upgrade it, or set the same TZ in its environment",
    );
  }

  /** Resolves with the first column of a query, which is empty if the leader uses this zone. Resolves with undefined after a failure. */
  async #query(database: string, sql: string, values: readonly number[]): Promise<RawValue[] | undefined> {
    const reply = await this.#queryLeader(database, applicationTimeZone(), sql, values).catch(() => undefined);
    return (reply?.value as RawValue[][] | undefined)?.map(([value]) => value!);
  }
}
