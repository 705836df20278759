/** Sizes such as `2GB` and durations such as `30s`, in options and in output. */

import { UsageError } from './usage.ts';

const MS_PER_UNIT = { ms: 1, s: 1000, sec: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };
const BYTES_PER_UNIT = {
  b: 1,
  kb: 1e3,
  mb: 1e6,
  gb: 1e9,
  tb: 1e12,
  kib: 2 ** 10,
  mib: 2 ** 20,
  gib: 2 ** 30,
  tib: 2 ** 40,
};

/** The unit of a bare number, keyed by the last word of the option's name. */
const DEFAULT_UNITS = { ms: 'ms', seconds: 's', days: 'd' } as const;

export type DurationName = `${string}-${keyof typeof DEFAULT_UNITS}`;

/** Parses a number with an optional unit into multiples of `bare`, the default unit's size. Returns NaN if invalid. */
function parseWithUnit(text: string, units: Readonly<Record<string, number>>, bare: number): number {
  if (/^\d+$/.test(text)) return Number(text);
  const [, whole, fraction = '', unit = ''] = /^(\d+)(?:\.(\d+))? ?([a-z]+)$/.exec(text.toLowerCase()) ?? [];
  if (!Object.hasOwn(units, unit)) return NaN;
  // Multiplying first keeps 1.1s exact.
  return (Number(whole + fraction) * units[unit]!) / (bare * 10 ** fraction.length);
}

/** Returns a size in bytes. Throws UsageError. */
export function sizeOption(name: string, text: string): number {
  return parseSize(`--${name}`, text);
}

/** Like `sizeOption`, for any argument. `what` names it in the error. */
export function parseSize(what: string, text: string): number {
  // Kubernetes omits the B, as in 500M and 1Gi.
  const complete = /[kmgt]i?$/i.test(text) ? `${text}B` : text;
  // Round up, so that a tiny size does not become 0, which disables a limit.
  const bytes = Math.ceil(parseWithUnit(complete, BYTES_PER_UNIT, 1));
  if (Number.isSafeInteger(bytes)) return bytes;
  throw new UsageError(`${what} must be a size such as 500MB or 2GiB, or a number of bytes, not "${text}"`);
}

/** Returns a duration in the unit of the option's suffix; undefined if the option is missing. Throws UsageError. */
export function durationOption(
  name: DurationName,
  text: string | undefined,
  [min, max]: readonly [min: number, max: number],
): number | undefined {
  if (text === undefined) return undefined;
  const word = name.slice(name.lastIndexOf('-') + 1) as keyof typeof DEFAULT_UNITS;
  const unitMs = MS_PER_UNIT[DEFAULT_UNITS[word]];
  const value = parseWithUnit(text, MS_PER_UNIT, unitMs);
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  const rule =
    value >= min && value <= max
      ? `a whole number of ${word === 'ms' ? 'milliseconds' : word}`
      : `a duration from ${exactDurationText(min * unitMs)} to ${exactDurationText(max * unitMs)}`;
  throw new UsageError(`--${name} must be ${rule}, not "${text}"`);
}

function exactDurationText(ms: number): string {
  const unit =
    (['d', 'h', 'm', 's'] as const).find(
      candidate => ms >= MS_PER_UNIT[candidate] && ms % MS_PER_UNIT[candidate] === 0,
    ) ?? 'ms';
  return `${ms / MS_PER_UNIT[unit]}${unit}`;
}

/** Returns a rounded duration, such as `8.2s` or `3h`. */
export function durationText(ms: number): string {
  if (ms < 10 * MS_PER_UNIT.s) return `${Math.round(ms / 100) / 10}s`;
  const unit = ms < 2 * MS_PER_UNIT.m ? 's' : ms < 2 * MS_PER_UNIT.h ? 'm' : ms < 2 * MS_PER_UNIT.d ? 'h' : 'd';
  return `${Math.round(ms / MS_PER_UNIT[unit])}${unit}`;
}
