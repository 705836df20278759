/** The options that specify a restore point: a time, or the number of a log entry. */

import { parseRestorePoint, formatLocalTime } from '../base/host/index.ts';
import type { RestoreTarget } from '../recovery/index.ts';
import { printErrorText } from './print.ts';
import { withUsageErrors } from './usage.ts';

/** An entry number this large may be a Unix time (2001 or later) given by mistake. Few clusters have that many entries. */
const UNIX_TIME_THRESHOLD = 1e9;

/** Parses an option that specifies a restore point. Throws UsageError. */
export function restorePointOption(text: string | undefined, nowMs: number, option = 'at'): RestoreTarget {
  return text === undefined ? undefined : withUsageErrors(() => parseRestorePoint(text, `--${option}`, nowMs));
}

/** Returns a line that shows how a restore point was interpreted; undefined if it is unambiguous. */
export function parsedTargetText(target: RestoreTarget): string | undefined {
  if (target instanceof Date) return `restore point: ${formatLocalTime(target)} (${target.toISOString()})`;
  if (target === undefined || target < UNIX_TIME_THRESHOLD) return undefined;
  return `restore point: log entry ${target} (for a Unix time, write @${target})`;
}

/** Parses `--at` and prints its interpretation to stderr, because stdout may carry data. Throws UsageError. */
export function atOption(text: string | undefined): RestoreTarget {
  const target = restorePointOption(text, Date.now());
  const line = parsedTargetText(target);
  if (line !== undefined) printErrorText(line);
  return target;
}
