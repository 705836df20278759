/** Object names (docs/internals/archive-format.md, "Names"). Each begins with a log index, so a listing can start at any entry. */

import type { LogIndex, ServerId, Term } from '../../../core/raft/index.ts';

/** Consecutive log entries. */
export interface LogRange {
  readonly first: LogIndex;
  readonly last: LogIndex;
  /** The term of the entry before the first one. It shows whether two objects belong to the same history. */
  readonly previousTerm: Term;
  readonly term: Term;
  /** The earliest and the latest commit time. */
  readonly fromMs: number;
  readonly toMs: number;
  /** Whether some commit times are estimates, because the writer did not observe those commits. */
  readonly isLate: boolean;
}

export interface ChunkName extends LogRange {
  readonly kind: 'chunk';
  readonly node: ServerId;
}

export interface MergedObjectName extends LogRange {
  readonly kind: 'merged';
  readonly node: ServerId;
  readonly writtenMs: number;
  /** How full the object is, as a percentage of the size limits for merged objects. */
  readonly load: number;
  /** The size of the index at the start of the object. */
  readonly indexSize: number;
}

export interface BaseSnapshotName {
  readonly index: LogIndex;
  readonly term: Term;
  /** A time by which entry `index` had been committed. */
  readonly timeMs: number;
  readonly node: ServerId;
}

/** Format 1 snapshots consist of `part` and `last` objects, and format 2 snapshots of `pages` and `index` objects. */
export type SnapshotPartKind = 'part' | 'last' | 'pages' | 'index';

const INDEX_DIGITS = 16;
const PART_NUMBER_DIGITS = 5;
const CHUNK_NAME_PATTERN = /^(\d{16})-(\d{16})-(\d+)-(\d+)-(\d+)-(\d+)-(\d+)\.(log|late)$/;
const MERGED_NAME_PATTERN = /^(\d{16})-(\d{16})-(\d+)-(\d+)-(\d+)-(\d+)-(\d+)-(\d+)-(\d+)-(\d+)\.(log|late)$/;

export const sortKey = (index: LogIndex): string => String(index).padStart(INDEX_DIGITS, '0');
export const padNumber = (number: number): string => String(number).padStart(PART_NUMBER_DIGITS, '0');

/** Archives of releases up to 1.0.0-rc.4 contain this object. It is named like a chunk that holds every entry, but is none. */
export const FORMAT_MARKER_NAME: string = `${sortKey(1)}-${Number.MAX_SAFE_INTEGER}-0-${Number.MAX_SAFE_INTEGER}-0-253402300799000-0.log`;

const suffixOf = ({ isLate }: LogRange): string => (isLate ? 'late' : 'log');

export function formatChunkName(name: ChunkName): string {
  const { first, last, previousTerm, term, fromMs, toMs, node } = name;
  return `${[sortKey(first), sortKey(last), previousTerm, term, fromMs, toMs, node].join('-')}.${suffixOf(name)}`;
}

/** The parsers return undefined if the name does not match their format. */
export function parseChunkName(name: string): ChunkName | undefined {
  const match = name === FORMAT_MARKER_NAME ? null : CHUNK_NAME_PATTERN.exec(name);
  const range = match && parseRange(match, Number(match[1]), Number(match[2]));
  return range ? { kind: 'chunk', ...range, node: BigInt(match[7]!) } : undefined;
}

/** The name begins with the last index, so a listing from any entry starts with the object that contains it. */
export function formatMergedName(name: MergedObjectName): string {
  const { first, last, previousTerm, term, fromMs, toMs, node, writtenMs, load, indexSize } = name;
  const numbers = [sortKey(last), sortKey(first), previousTerm, term, fromMs, toMs, node, writtenMs, load, indexSize];
  return `${numbers.join('-')}.${suffixOf(name)}`;
}

export function parseMergedName(name: string): MergedObjectName | undefined {
  const match = MERGED_NAME_PATTERN.exec(name);
  const range = match && parseRange(match, Number(match[2]), Number(match[1]));
  if (!range) return undefined;
  const [writtenMs, load, indexSize] = [Number(match[8]), Number(match[9]), Number(match[10])];
  return { kind: 'merged', ...range, node: BigInt(match[7]!), writtenMs, load, indexSize };
}

function parseRange(match: RegExpExecArray, first: LogIndex, last: LogIndex): LogRange | undefined {
  if (first < 1 || last < first) return undefined;
  const [previousTerm, term, fromMs, toMs] = [Number(match[3]), Number(match[4]), Number(match[5]), Number(match[6])];
  return { first, last, previousTerm, term, fromMs, toMs, isLate: match.at(-1) === 'late' };
}

/** Returns the name of the directory that holds the snapshot's parts. */
export function formatBaseSnapshotName({ index, term, timeMs, node }: BaseSnapshotName): string {
  return `${[sortKey(index), term, timeMs, node].join('-')}/`;
}

export function parseBaseSnapshotName(name: string): BaseSnapshotName | undefined {
  const match = /^(\d{16})-(\d+)-(\d+)-(\d+)\/$/.exec(name);
  if (match === null) return undefined;
  return { index: Number(match[1]), term: Number(match[2]), timeMs: Number(match[3]), node: BigInt(match[4]!) };
}

export const formatPartName = (number: number, kind: SnapshotPartKind): string => `${padNumber(number)}.${kind}`;
