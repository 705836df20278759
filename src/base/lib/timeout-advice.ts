/** The parts of the client's hints that name its timeout options. A driver with other options replaces them. */

/** Longer phrases come first, because they contain the last one. */
export const RAISE_TIMEOUT = {
  acquireAndBusy: 'raise acquireTimeoutMs and busyTimeoutMs',
  acquireOrPoolSize: 'raise acquireTimeoutMs or maxConnections',
  acquire: 'raise acquireTimeoutMs',
} as const;

/** Returns the hint with `advice` in place of a phrase of `RAISE_TIMEOUT`, if it has one. */
export function withTimeoutAdvice(hint: string, advice: string): string {
  const phrase = Object.values(RAISE_TIMEOUT).find(candidate => hint.includes(candidate));
  return phrase === undefined ? hint : hint.replace(phrase, advice);
}
