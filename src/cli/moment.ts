/** The options that name a restore point: a time, or the number of a log entry. */

import { parseRestorePoint, timeText } from '../host/index.ts';
import type { Moment } from '../admin/index.ts';
import { asUsage } from './usage.ts';

/** The Unix times of the years 2001 to 2286, in seconds or milliseconds. Few clusters have that many log entries. */
const LIKE_UNIX_TIME = 1e9;

/** Throws UsageError. */
export function momentOption(text: string | undefined, nowMs: number, option = 'at'): Moment {
  return text === undefined ? undefined : asUsage(() => parseRestorePoint(text, `--${option}`, nowMs));
}

/** Returns a line that says how a restore point was understood; undefined if there can be no doubt. */
export function understoodText(moment: Moment): string | undefined {
  if (moment instanceof Date) return `restore point: ${timeText(moment)} (${moment.toISOString()})`;
  if (moment === undefined || moment < LIKE_UNIX_TIME) return undefined;
  return `restore point: log entry ${moment} (for a Unix time, write @${moment})`;
}

/** Parses `--at`, and says how it was understood: on standard error, because the output may be data. Throws UsageError. */
export function atOption(text: string | undefined): Moment {
  const moment = momentOption(text, Date.now());
  const line = understoodText(moment);
  if (line !== undefined) console.error(line);
  return moment;
}
