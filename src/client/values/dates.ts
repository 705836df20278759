/** Converts Date parameters and the values of date columns (wire spec section 7.6). */

const DATE_TYPE_PATTERN =
  /^(?:date|datetime2?|timestamp(?:tz)?)(?:\s*\(\s*\d+\s*\))?(?:\s+with(?:out)?(?:\s+local)?\s+time\s+zone)?$/i;

/** Returns whether a column with this declared type holds dates: DATE, DATETIME or TIMESTAMP, also as `DATETIME(6)`. */
export function isDateType(type: string | undefined): boolean {
  return type !== undefined && DATE_TYPE_PATTERN.test(type);
}

/** Formats a date as `2026-05-05 12:00:00`, plus `.sss` unless that is 0, so it compares correctly with SQLite's CURRENT_TIMESTAMP. */
export function formatSqliteDate(date: Date): string {
  return date
    .toISOString()
    .replace('T', ' ')
    .replace(/(?:\.000)?Z$/, '');
}

/** Matches SQLite's date formats, and PostgreSQL's time zone offsets such as `+02` and `+0200`. */
const DATE_PATTERN =
  /^(\d{4})-(\d\d)-(\d\d)(?:[ T](\d\d):(\d\d)(?::(\d\d)(\.\d+)?)?)?\s*(?:Z|UTC|([+-])(\d\d)(?::?(\d\d))?)?$/i;

/** Returns milliseconds since 1970, or NaN for an invalid date. As in SQLite, the default time zone is UTC. */
export function parseDate(text: string): number {
  const match = DATE_PATTERN.exec(text);
  if (match === null) return NaN;
  const [, year, month, day, hour = '0', minute = '0', second = '0', fraction, sign, offsetHours, offsetMinutes = '0'] =
    match;
  // Do not read 2026-05-05-07 as a date with an offset.
  if (sign !== undefined && !text.includes(':')) return NaN;
  const ms = fraction === undefined ? 0 : Number(fraction.slice(1, 4).padEnd(3, '0'));
  const date = new Date(0);
  date.setUTCFullYear(Number(year), Number(month) - 1, Number(day));
  // Reject invalid days, because `Date` would turn February 31 into a day in March.
  if (date.getUTCDate() !== Number(day) || date.getUTCMonth() !== Number(month) - 1) return NaN;
  if (Number(hour) > 23 || Number(minute) > 59 || Number(second) > 59) return NaN;
  date.setUTCHours(Number(hour), Number(minute), Number(second), ms);
  if (sign === undefined) return date.getTime();
  const offsetMs = (Number(offsetHours) * 60 + Number(offsetMinutes)) * 60_000;
  return sign === '+' ? date.getTime() - offsetMs : date.getTime() + offsetMs;
}

/** Matches 20240305, 20240305120000, 202403 and 2024, for the years 1900 to 2199. */
const COMPACT_DATE_PATTERN = /^((?:19|20|21)\d\d)(?:(\d\d)(?:(\d\d)(?:(\d\d)(\d\d)(\d\d))?)?)?$/;

/** The range of `julianday()` for the years 1 to 9999. */
const FIRST_JULIAN_DAY = 1_721_425.5;
const LAST_JULIAN_DAY = 5_373_484.5;
const JULIAN_DAY_OF_1970 = 2_440_587.5;
const DAY_MS = 86_400_000;

/** Timestamps in seconds stay below this until 2286. Timestamps in milliseconds exceed it from May 1970. */
const MAX_TIMESTAMP_SECONDS = 1e10;
const END_OF_9999_SECONDS = 253_402_300_800;
const HALF_HOUR_MS = 1_800_000;

/**
 * Returns milliseconds since 1970 for a number in a date column. Applications store seconds (`unixepoch()`),
 * milliseconds (`Date.now()`) or smaller units, the digits of the date, or fractional days (`julianday()`). The
 * magnitude identifies the format, because any other interpretation gives an implausible year.
 */
export function numberToEpochMs(value: number): number {
  if (!Number.isInteger(value) && value >= FIRST_JULIAN_DAY && value < LAST_JULIAN_DAY) {
    return Math.round((value - JULIAN_DAY_OF_1970) * DAY_MS);
  }
  const digits = COMPACT_DATE_PATTERN.exec(String(value));
  if (digits !== null) {
    const [, year, month = '01', day = '01', hour = '00', minute = '00', second = '00'] = digits;
    const time = parseDate(`${year}-${month}-${day} ${hour}:${minute}:${second}`);
    if (!Number.isNaN(time)) return time;
  }
  if (Math.abs(value) < MAX_TIMESTAMP_SECONDS || isFarFutureSentinel(value)) return value * 1000;
  let time = value;
  while (Math.abs(time) >= END_OF_9999_SECONDS * 1000) time /= 1000;
  return time;
}

/**
 * Whether the number, read as seconds, is the first or last day of a distant year, such as 9999-12-31 for "never". Excludes
 * values that, read as milliseconds, are midnight in some time zone: those could be dates of birth from 1970 to 1978.
 */
function isFarFutureSentinel(value: number): boolean {
  const isDistant = value >= MAX_TIMESTAMP_SECONDS && value < END_OF_9999_SECONDS;
  return isDistant && value % HALF_HOUR_MS !== 0 && /-(?:12-31|01-01)T/.test(new Date(value * 1000).toISOString());
}
