/** Parses user-supplied times for the CLI, HTTP and the API (docs/operations/undo.md, "Restore points"). */

import { DqliteError } from '../lib/errors.ts';
import { namedZone, type TimeZone } from '../lib/time-zones.ts';

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
const UNIT_MS: Readonly<Record<string, number>> = { s: 1000, m: MINUTE_MS, h: 3_600_000, d: DAY_MS, w: 7 * DAY_MS };
const DURATION_PATTERN =
  /(\d+(?:\.\d+)?|an?(?= )) ?(s(?:ec(?:ond)?s?)?|m(?:in(?:ute)?s?)?|h(?:(?:ou)?rs?)?|d(?:ays?)?|w(?:eeks?)?)(?![a-z]) ?/giy;

/** UTC offsets of time zone abbreviations, in minutes. Ambiguous abbreviations, such as CST, IST and BST, are omitted. */
const ZONE_OFFSET_MINUTES: Readonly<Record<string, number>> = {
  ...{ z: 0, ut: 0, utc: 0, gmt: 0, wet: 0, west: 60, cet: 60, cest: 120, eet: 120, eest: 180 },
  ...{ edt: -240, est: -300, cdt: -300, mdt: -360, mst: -420, pdt: -420, pst: -480 },
};
const MONTHS = 'january february march april may june july august september october november december'.split(' ');

const WEEKDAY = /^(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? /i;
/** Matches the output of `date`, such as Dec 24 09:30:00 UTC 2026. */
const UNIX_DATE_PATTERN = /^([a-z]+ \d\d?) (\d.*) (\d{4})$/i;
const DATE_PATTERNS = [
  /^(?<year>\d{4})[-/.](?<month>\d\d?)[-/.](?<day>\d\d?)(?!\d)/,
  /^(?<year>\d{4})(?<month>\d\d)(?<day>\d\d)(?=T)/i,
  /^(?<day>\d\d?)[ /-](?<month>[a-z]{3,})[ /-](?<year>\d{4})(?!\d)/i,
  /^(?<month>[a-z]{3,}) (?<day>\d\d?),? (?<year>\d{4})(?!\d)/i,
];
const TIME_PATTERNS = [
  /^(?:[T_:]|,? )?(?<hour>\d\d?):(?<minute>\d\d)(?::(?<second>\d\d)(?:[.,](?<fraction>\d+))?)?(?: ?(?<half>[ap]m)\b)?/i,
  /^T(?<hour>\d\d)(?<minute>\d\d)(?:(?<second>\d\d)(?:[.,](?<fraction>\d+))?)?/i,
];
/** Matches a UTC offset, optionally followed by the zone name that Go and JavaScript print. */
const UTC_OFFSET = /^(?:utc|gmt)?([+-])(\d\d?)(?::?([0-5]\d))?(?: [a-z]+| ?\(.*\)| ?\[.*\])?$/i;

const TIME_EXAMPLES = '2026-12-24T09:30, "2026-12-24 09:30:00 +0100" or @1798104600';

const localZone: TimeZone = ms => -new Date(ms).getTimezoneOffset() * MINUTE_MS;

/**
 * Parses a time or a log index. A time without a zone is local time. `option` names the value in error messages. `skewMs` is how
 * far in the future a time may be, to allow for clock skew. Throws DqliteError USAGE.
 */
export function parseRestorePoint(text: string, option: string, nowMs: number, skewMs = 0): Date | number {
  const word = normalizeText(text);
  if (/^\d{1,15}$/.test(word)) return Number(word);
  const ms = parseRelativeTime(word, nowMs) ?? parseAbsoluteTime(word, option, nowMs);
  if (ms === undefined || Number.isNaN(new Date(ms).getTime())) {
    const forms = `"10 minutes ago", 09:30, ${TIME_EXAMPLES}`;
    throw new DqliteError('USAGE', `${option} must be a log index or a time, such as ${forms}, not "${text}"`);
  }
  if (ms > nowMs + skewMs) {
    const unit = word.startsWith('@') ? ' (Unix time is in seconds)' : '';
    throw new DqliteError('USAGE', `${option}: "${text}" is in the future: ${formatLocalTime(new Date(ms))}${unit}`);
  }
  return new Date(ms);
}

/** Parses a time with a date, which may be in the future. Throws DqliteError USAGE. */
export function parseTime(text: string, option: string): Date {
  const time = new Date(parseAbsoluteTime(normalizeText(text), option, undefined) ?? Number.NaN);
  if (!Number.isNaN(time.getTime())) return time;
  throw new DqliteError('USAGE', `${option} must be a time, such as ${TIME_EXAMPLES}, not "${text}"`);
}

/** Formats a time as local time with its UTC offset, in a form that `parseTime` accepts. */
export function formatLocalTime(time: Date): string {
  const offsetMs = localZone(time.getTime());
  const local = new Date(time.getTime() + offsetMs).toISOString().replace(/(?:\.000)?Z$/, '');
  return `${local.replace('T', ' ')} ${formatOffset(offsetMs)}`;
}

const formatOffset = (ms: number): string =>
  `${ms < 0 ? '-' : '+'}${new Date(Math.abs(ms)).toISOString().slice(11, 16)}`;

const normalizeText = (text: string): string => text.trim().replaceAll(/\s+/g, ' ').replaceAll('\u2212', '-');

function parseRelativeTime(word: string, nowMs: number): number | undefined {
  if (word.toLowerCase() === 'now') return nowMs;
  const duration = word.replace(/ ago$/i, '');
  const parts = [...duration.matchAll(DURATION_PATTERN)];
  if (duration === '' || parts.map(([part]) => part).join('') !== duration) return undefined;
  const lengths = parts.map(
    ([, count, unit]) => (/^a/i.test(count!) ? 1 : Number(count)) * UNIT_MS[unit![0]!.toLowerCase()]!,
  );
  return nowMs - Math.round(lengths.reduce((sum, ms) => sum + ms));
}

/** Returns the fields of the first pattern that matches, and the text after them. */
function matchFirst(
  patterns: readonly RegExp[],
  text: string,
): [Record<string, string | undefined> | undefined, string] {
  const match = patterns.map(pattern => pattern.exec(text)).find(found => found !== null);
  return match === undefined ? [undefined, text] : [match.groups, text.slice(match[0].length)];
}

/** Parses an absolute time to Unix milliseconds. If `nowMs` is set, a time of day without a date means today. */
function parseAbsoluteTime(word: string, option: string, nowMs: number | undefined): number | undefined {
  if (/^@\d+(?:\.\d+)?$/.test(word)) return Math.round(Number(word.slice(1)) * 1000);
  if (/^\d\d?[-/.]\d\d?[-/.]\d{2,4}\b/.test(word)) {
    throw new DqliteError('USAGE', `${option}: the order of day and month in "${word}" is ambiguous: use YYYY-MM-DD`);
  }
  const [date, afterDate] = matchFirst(DATE_PATTERNS, word.replace(WEEKDAY, '').replace(UNIX_DATE_PATTERN, '$1 $3 $2'));
  const [clock, afterClock] = matchFirst(TIME_PATTERNS, afterDate);
  if (date === undefined && (clock === undefined || nowMs === undefined || WEEKDAY.test(word))) return undefined;
  // 2026-12-24-09 is more likely a mistyped time than a date with an offset.
  if (clock === undefined && /^-\d\d?$/.test(afterClock)) return undefined;
  const zone = parseZone(afterClock.trim(), option);
  if (zone === undefined) return undefined;
  const dayMs = date === undefined ? Math.floor((nowMs! + zone(nowMs!)) / DAY_MS) * DAY_MS : dateToUtcMidnightMs(date);
  const wallMs = dayMs + (clock === undefined ? 0 : timeOfDayMs(clock));
  if (Number.isNaN(wallMs)) return undefined;
  // Around a daylight saving time change, a local time can have two valid offsets or none.
  const nearby = [...new Set([zone(wallMs - DAY_MS), zone(wallMs + DAY_MS)])];
  const offsets = nearby.filter(offset => zone(wallMs - offset) === offset);
  if (offsets.length === 1) return wallMs - offsets[0]!;
  const problem = offsets.length === 0 ? 'does not exist' : 'occurs twice';
  const choices = nearby.map(formatOffset).join(' or ');
  throw new DqliteError(
    'USAGE',
    `${option}: "${word}" ${problem} because of a daylight saving time change: add ${choices}`,
  );
}

function dateToUtcMidnightMs({ year, month, day }: Record<string, string | undefined>): number {
  const index = /^\d/.test(month!)
    ? Number(month) - 1
    : MONTHS.findIndex(name => name.startsWith(month!.toLowerCase()));
  const date = new Date(0);
  date.setUTCFullYear(Number(year), index, Number(day));
  // Reject dates that overflow the month: JavaScript would turn 31 February into a day in March.
  return date.getUTCMonth() === index && date.getUTCDate() === Number(day) ? date.getTime() : Number.NaN;
}

function timeOfDayMs({ hour, minute, second = '0', fraction = '', half }: Record<string, string | undefined>): number {
  if (Number(hour) > (half === undefined ? 23 : 12) || Number(minute) > 59 || Number(second) > 59) return Number.NaN;
  const hours = half === undefined ? Number(hour) : (Number(hour) % 12) + (half.toLowerCase() === 'pm' ? 12 : 0);
  return (
    (hours * 60 + Number(minute)) * MINUTE_MS + Number(second) * 1000 + Number(fraction.slice(0, 3).padEnd(3, '0'))
  );
}

function parseZone(text: string, option: string): TimeZone | undefined {
  if (text === '') return localZone;
  const [, sign, hours, minutes = '0'] = UTC_OFFSET.exec(text) ?? [];
  if (sign !== undefined) {
    return Number(hours) > 23
      ? undefined
      : () => Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * MINUTE_MS;
  }
  if (Object.hasOwn(ZONE_OFFSET_MINUTES, text.toLowerCase()))
    return () => ZONE_OFFSET_MINUTES[text.toLowerCase()]! * MINUTE_MS;
  const zone = /^\w+\/[\w/+-]+$/.test(text) ? namedZone(text) : undefined;
  if (zone !== undefined || !/^[a-z][\w/]+$/i.test(text)) return zone;
  const advice = 'use an offset such as +01:00, or a name such as Europe/Berlin';
  throw new DqliteError('USAGE', `${option}: the time zone "${text}" is unknown or ambiguous: ${advice}`);
}
