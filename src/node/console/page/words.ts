/** Formats numbers, sizes, durations and times for display. */

const DAY_MS = 86_400_000;
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

export function duration(ms: number): string {
  if (ms < 1000) return `${ms < 10 ? Math.round(ms * 10) / 10 : Math.round(ms)}ms`;
  const seconds = ms / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)}s`;
  if (seconds < 120) return `${Math.round(seconds)}s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)}m`;
  return ms < 2 * DAY_MS ? `${Math.round(seconds / 3600)}h` : `${Math.round(ms / DAY_MS)}d`;
}

export function bytes(count: number): string {
  let size = count;
  let unit = 0;
  while (size >= 1024 && unit < UNITS.length - 1) {
    size /= 1024;
    unit++;
  }
  return `${unit > 0 && size < 10 ? size.toFixed(1) : Math.round(size)}${UNITS[unit]}`;
}

/** Formats a configured size in the kind of unit that it was given in, so that 1MB does not read as 977KiB. */
export function limitBytes(count: number): string {
  const power = [4, 3, 2, 1].find(exponent => count > 0 && count % 1000 ** exponent === 0);
  return power === undefined || count % 2 ** 20 === 0 ? bytes(count) : `${count / 1000 ** power}${' KMGT'[power]}B`;
}

export const number = (count: number): string => count.toLocaleString('en');

export const counted = (count: number, one: string, many: string = `${one}s`): string =>
  `${number(count)} ${count === 1 ? one : many}`;

export const capitalize = (text: string): string => `${text.charAt(0).toUpperCase()}${text.slice(1)}`;

/** Capitalizes a message from the node, unless it starts with a name, whose case must be kept. */
export const sentenceCase = (message: string): string =>
  /^\S+(?::| has | stays )/.test(message) ? message : capitalize(message);

/** Formats a time of day, with the date unless it is today. */
export function formatTime(time: string | number): string {
  const date = new Date(time);
  const isToday = date.toDateString() === new Date().toDateString();
  const day = isToday ? '' : `${date.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })}, `;
  return `${day}${date.toLocaleTimeString('en-GB')}`;
}

export const rate = (value: number): string =>
  value < 10 ? String(Math.round(value * 10) / 10) : number(Math.round(value));

export const percent = (value: number): string => `${Math.round(value * 10) / 10}%`;
