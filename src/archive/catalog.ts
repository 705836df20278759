/**
 * What an archive holds, as its listing shows it. A listing can lag behind: it never proves that something is missing.
 *
 * Two histories of one cluster can be in its archive, after `recover` or when a copy of a directory went on by itself. The
 * one with the higher term counts.
 */

import type { Objects } from '../host/types.ts';
import type { Index } from '../raft/index.ts';
import { formatState, logFolder, parsePart, parsePiece, stateFolder, type PieceName, type StateName } from './names.ts';

export interface ArchivedState extends StateName {
  /** The number of its parts. */
  readonly parts: number;
}

export interface Catalog {
  readonly cluster: string;
  /** By their first entry. */
  readonly pieces: readonly PieceName[];
  /** Whole states, the oldest first. */
  readonly states: readonly ArchivedState[];
}

/** Entries that can all be restored. */
export interface Span {
  /** Numbers of log entries. */
  readonly first: number;
  readonly last: number;
  /** Times as of Date.now(). Undefined: the beginning. */
  readonly fromMs: number | undefined;
  readonly toMs: number | undefined;
  /** Some times are guesses. */
  readonly isLate: boolean;
}

const CLUSTER = /^([\da-f]{32})\//;

/** Returns the identities of the clusters that have an archive here. */
export async function clustersIn(objects: Objects): Promise<string[]> {
  return (await objects.list('')).flatMap(({ name }) => CLUSTER.exec(name)?.[1] ?? []);
}

/** Returns the names of all objects below a folder. */
export async function namesBelow(objects: Objects, folder: string): Promise<string[]> {
  const names: string[] = [];
  for (const { name } of await objects.list(folder)) {
    if (!name.endsWith('/')) names.push(name);
    else for (const inner of await namesBelow(objects, folder + name)) names.push(name + inner);
  }
  return names;
}

export async function readCatalog(objects: Objects, cluster: string): Promise<Catalog> {
  const [logNames, stateNames] = [
    await namesBelow(objects, logFolder(cluster)),
    await namesBelow(objects, stateFolder(cluster)),
  ];
  const pieces = logNames.flatMap(name => parsePiece(name) ?? []);
  return {
    cluster,
    pieces: pieces.toSorted((a, b) => a.first - b.first || a.last - b.last),
    states: wholeStates(stateNames),
  };
}

/** A state whose upload was interrupted, or of which cleaning has removed parts, does not count. */
function wholeStates(names: readonly string[]): ArchivedState[] {
  const found = new Map<string, { state: StateName; numbers: Set<number>; last: number | undefined }>();
  for (const name of names) {
    const part = parsePart(name);
    if (part === undefined) continue;
    const key = formatState(part.state);
    const entry = found.get(key) ?? { state: part.state, numbers: new Set(), last: undefined };
    entry.numbers.add(part.number);
    if (part.isLast) entry.last = part.number;
    found.set(key, entry);
  }
  return [...found.values()]
    .filter(({ numbers, last }) => last !== undefined && numbers.size === last)
    .map(({ state, last }) => ({ ...state, parts: last! }))
    .toSorted((a, b) => a.index - b.index || a.term - b.term);
}

/** Returns the entries that can be restored, as spans without gaps. */
export function spansOf({ pieces, states }: Catalog): Span[] {
  const spans: Span[] = [];
  for (const run of runsOf(pieces)) {
    // Entry 0 is the empty cluster: a log from its first entry on needs no state.
    const base = run.first === 1 ? 0 : states.find(({ index }) => index >= run.first - 1 && index <= run.last)?.index;
    if (base === undefined) continue;
    const from = pieces.find(({ last }) => last > base);
    spans.push({ ...run, first: Math.max(base, 1), fromMs: base < run.first ? run.fromMs : from?.fromMs });
  }
  for (const { index, timeMs } of states) {
    if (spans.some(({ first, last }) => index >= first && index <= last)) continue;
    spans.push({ first: index, last: index, fromMs: timeMs, toMs: timeMs, isLate: false });
  }
  return spans.toSorted((a, b) => a.first - b.first);
}

/** Joins pieces that follow each other. */
function runsOf(pieces: readonly PieceName[]): Span[] {
  const runs: { first: Index; last: Index; fromMs: number; toMs: number; isLate: boolean }[] = [];
  for (const { first, last, fromMs, toMs, isLate } of pieces) {
    const run = runs[runs.length - 1];
    if (run === undefined || first > run.last + 1) runs.push({ first, last, fromMs, toMs, isLate });
    else {
      if (last > run.last) Object.assign(run, { last, toMs });
      run.isLate ||= isLate;
    }
  }
  return runs;
}

/**
 * Returns the end of the entries that follow `index` without a gap; `index` itself if the next one is missing. `accepts`:
 * which pieces belong to the history that is asked for.
 */
export function endOfRun(
  pieces: readonly PieceName[],
  index: Index,
  accepts: (piece: PieceName) => boolean = () => true,
): Index {
  let end = index;
  for (const piece of pieces) {
    if (piece.first > end + 1) break;
    if (piece.last > end && accepts(piece)) end = piece.last;
  }
  return end;
}

/** Returns the pieces that may hold an entry, the most trusted first: of two histories, the one with the higher term. */
export function piecesWith(pieces: readonly PieceName[], index: Index): PieceName[] {
  return pieces
    .filter(({ first, last }) => first <= index && last >= index)
    .toSorted((a, b) => b.term - a.term || b.last - a.last);
}
