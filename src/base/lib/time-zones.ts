/** Time zones by name. */

const MINUTE_MS = 60_000;

/** Returns the offset from UTC in milliseconds at a time. */
export type TimeZone = (ms: number) => number;

/** Accepts the IANA names that this Node.js knows. */
export function namedZone(timeZone: string): TimeZone | undefined {
  let format: Intl.DateTimeFormat;
  try {
    format = new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' });
  } catch {
    return undefined;
  }
  return ms => offsetIn(format.format(ms)) ?? 0;
}

function offsetIn(text: string): number | undefined {
  const [, sign, hours, minutes] = /GMT([+-])(\d\d):(\d\d)/.exec(text) ?? [];
  return sign === undefined ? undefined : (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * MINUTE_MS;
}

/** Formats an offset as `clientZone` accepts it. */
export function fixedZoneName(minutes: number): string {
  const pad = (value: number): string => String(Math.floor(value)).padStart(2, '0');
  return `GMT${minutes < 0 ? '-' : '+'}${pad(Math.abs(minutes) / 60)}:${pad(Math.abs(minutes) % 60)}`;
}

/** Clients choose the names, so the cache is limited. */
const MAX_CACHED_ZONES = 64;
const cachedZones = new Map<string, TimeZone>([['UTC', () => 0]]);

/** Returns the zone that a client has named: an IANA name, or an offset such as `GMT+09:00`. */
export function clientZone(name: string): TimeZone | undefined {
  const cached = cachedZones.get(name);
  if (cached !== undefined) return cached;
  const offset = /^GMT[+-][01]\d:[0-5]\d$/.test(name) ? offsetIn(name) : undefined;
  const zone = offset === undefined ? namedZone(name) : () => offset;
  if (zone === undefined) return undefined;
  if (cachedZones.size >= MAX_CACHED_ZONES) cachedZones.clear();
  cachedZones.set(name, zone);
  return zone;
}
