/** Patterns of database names: `*` matches any number of characters, and `?` matches one. */

import { INTERNAL_PREFIX } from './internal-databases.ts';

const MAX_PATTERN_LENGTH = 511;

/** Returns what is wrong with a pattern, or undefined. */
export function patternError(pattern: unknown): string | undefined {
  if (typeof pattern === 'string' && pattern !== '' && pattern.length <= MAX_PATTERN_LENGTH) return undefined;
  return `"match" must be a pattern of database names with 1 to ${MAX_PATTERN_LENGTH} characters, such as "tenant-*"`;
}

/** Returns a predicate for database names. Internal databases match only if the pattern starts with their prefix. */
export function nameMatcher(pattern: string): (name: string) => boolean {
  const wanted = Array.from(pattern);
  const allowsInternal = pattern.startsWith(INTERNAL_PREFIX);
  return name => (allowsInternal || !name.startsWith(INTERNAL_PREFIX)) && matchesGlob(wanted, Array.from(name));
}

/** Matches a glob pattern, backtracking only to the last `*`. A regular expression could take exponential time. */
function matchesGlob(pattern: readonly string[], name: readonly string[]): boolean {
  let [p, n, star, resume] = [0, 0, -1, 0];
  while (n < name.length) {
    if (pattern[p] === '*') [star, resume] = [p++, n];
    else if (pattern[p] === '?' || pattern[p] === name[n]) [p, n] = [p + 1, n + 1];
    else if (star >= 0) [p, n] = [star + 1, ++resume];
    else return false;
  }
  while (pattern[p] === '*') p++;
  return p === pattern.length;
}
