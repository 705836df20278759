/** A weighted mix of transactions, and the check of what it has stored. */

import { firstRow, type Database, type Statements } from '../database.ts';

/** Rolls a transaction back on purpose. The call counts as completed. */
export class Rollback extends Error {}

export type Totals = Record<string, number>;

export function addTotals(totals: Totals, added: Totals): void {
  for (const [name, amount] of Object.entries(added)) totals[name] = (totals[name] ?? 0) + amount;
}

export interface Caller {
  readonly db: Database;
  readonly index: number;
}

/** Draws its inputs before its transaction, so that a retry uses the same ones. Returns what it added to the totals. */
export type Call = (caller: Caller) => Promise<Totals | void>;

export interface Invariants {
  /** A query that returns one row of totals. */
  readonly totals: string;
  /** By description, a FROM clause that selects the rows that violate the condition. */
  readonly conditions: Readonly<Record<string, string>>;
}

export interface Mix extends Invariants {
  /** Scripts that create and fill the tables. */
  readonly load: readonly string[];
  readonly calls: readonly (readonly [weight: number, call: Call])[];
  /** The mean time between the starts of a caller's calls. Without it, each call starts when the last has finished. */
  readonly intervalMs?: number;
  /** If set, the other calls are background load, and their latencies are not recorded. */
  readonly timedCall?: Call;
}

/** Throws if the stored totals differ from the acknowledged ones, or if a condition is violated. */
export async function checkInvariants(
  system: string,
  db: Statements,
  { totals, conditions }: Invariants,
  acknowledged: Totals,
): Promise<void> {
  const stored = await firstRow<Totals>(db, totals);
  const problems = Object.entries(acknowledged)
    .filter(([name, total]) => stored[name] !== total)
    .map(([name, total]) => `"${name}" is ${stored[name]}, but ${total} was acknowledged`);
  for (const [condition, violations] of Object.entries(conditions)) {
    const { n } = await firstRow<{ n: number }>(db, `SELECT count(*) AS n FROM ${violations}`);
    if (n !== 0) problems.push(`${n} rows violate "${condition}"`);
  }
  if (problems.length > 0) throw new Error(`inconsistent data (${system}): ${problems.join('; ')}`);
}
