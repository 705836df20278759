/** What an interleaved comparison (`peers` or `sync`) measures, and in which order. */

export interface Plan {
  readonly rounds: number;
  /** The length of one side's turn. */
  readonly seconds: number;
  readonly warmUpCalls: number;
  readonly callers: readonly number[];
  /** Undefined selects all. `ours` always runs. */
  readonly sides: readonly string[] | undefined;
  /** Undefined selects all. */
  readonly workloads: readonly string[] | undefined;
  /** The root directory of another build of this package. */
  readonly baseline: string | undefined;
}

/** A turn ends at whichever limit comes first. */
export interface Limit {
  readonly seconds?: number;
  readonly calls?: number;
}

export const MAX_CALLERS = 64;

export function selected<Name extends string>(all: readonly Name[], wanted: readonly string[] | undefined): Name[] {
  return all.filter(name => wanted?.includes(name) ?? true);
}

/** Reverses every other round and rotates, so that no side always inherits the background work of the same other. */
export function inTurnOrder<Side>(sides: readonly Side[], round: number): Side[] {
  const first = (round >> 1) % sides.length;
  const rotated = [...sides.slice(first), ...sides.slice(0, first)];
  return round % 2 === 0 ? rotated : rotated.reverse();
}
