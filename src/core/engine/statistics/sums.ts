/** Sums the statistics of each statement over several databases. */

import { StatisticsEntry, type DatabaseEntries } from './store.ts';

export interface StatementSum {
  /** The totals. They name the database in which the statement took the most time. */
  readonly entry: StatisticsEntry;
  readonly databaseCount?: number;
}

export function sumStatements(databases: readonly DatabaseEntries[]): StatementSum[] {
  const groups = new Map<string, StatisticsEntry[]>();
  for (const { entries } of databases) {
    for (const [text, entry] of entries) {
      const group = groups.get(text);
      if (group === undefined) groups.set(text, [entry]);
      else group.push(entry);
    }
  }
  return Array.from(groups.values(), group => {
    const slowest = group.reduce((a, b) => (b.executionMs > a.executionMs ? b : a));
    const entry = new StatisticsEntry(slowest.database, slowest.sharedText!);
    for (const part of group) entry.merge(part);
    return { entry, databaseCount: group.length };
  });
}
