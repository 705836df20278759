/** Generates the rows and inputs of workloads. */

/** Includes both bounds. */
export const between = (low: number, high: number): number => low + Math.floor(Math.random() * (high - low + 1));

/** Draws `count` numbers and drops duplicates. The result is sorted, so that row locks cannot deadlock. */
export function distinct(count: number, draw: () => number): number[] {
  return [...new Set(Array.from({ length: count }, draw))].sort((a, b) => a - b);
}

export const filler = (length: number): string => ''.padEnd(length, 'lorem ipsum dolor ');

/** Returns a WITH clause that defines `g(n)` as the integers from `low` to `high`, in SQLite and PostgreSQL. */
export function series(low: number, high: number): string {
  return `WITH RECURSIVE g(n) AS (SELECT CAST(${low} AS BIGINT) UNION ALL SELECT n + 1 FROM g WHERE n < ${high})`;
}
