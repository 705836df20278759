/**
 * Parses and formats change feed positions, which are untrusted input. Between events, a position is a read token: the
 * cluster id and a log index. If a step (a range of log entries) is sent in several parts, the position also holds the
 * step's end and the next part. The term of the last entry is appended if it is known.
 */

import { patternError } from '../base/lib/name-pattern.ts';
import { formatToken, parseToken, type ReadToken } from './read-token.ts';

/** A position within a step (a range of log entries) whose changes are sent in several parts. */
export interface PartPosition {
  /** Whether the step delivers the initial rows. If so, the position's index equals `to`. */
  readonly isInitial: boolean;
  /** The index at which the step ends. */
  readonly to: number;
  /** The number of parts that the listener has received. */
  readonly parts: number;
  /** Identifies the listener's table filter, because a different filter would split the step into different parts. */
  readonly filter: number;
}

export interface FeedPosition extends ReadToken {
  readonly inside: PartPosition | undefined;
  /** The term of the entry at `index`. It detects an index that was reused after recovery from a lost quorum. */
  readonly term: number | undefined;
}

const POSITION_PATTERN = /^([^._]*)(?:\.([ci])([0-9]{1,15})\.([0-9]{1,15})\.([0-9]{1,10}))?(?:_([0-9]{1,16}))?$/;

/** Returns undefined for an invalid position. */
export function parsePosition(text: string): FeedPosition | undefined {
  const [, start = '', kind, to, parts, filter, term] = POSITION_PATTERN.exec(text) ?? [];
  const token = parseToken(start);
  const inside =
    kind === undefined
      ? undefined
      : { isInitial: kind === 'i', to: Number(to), parts: Number(parts), filter: Number(filter) };
  if (token === undefined || (inside !== undefined && inside.to < token.index)) return undefined;
  return { ...token, inside, term: term === undefined ? undefined : Number(term) };
}

export function formatPosition(
  clusterId: string | undefined,
  index: number,
  inside?: PartPosition,
  term?: number,
): string {
  const step =
    inside === undefined ? '' : `.${inside.isInitial ? 'i' : 'c'}${inside.to}.${inside.parts}.${inside.filter}`;
  return `${formatToken(clusterId, index)}${step}${term === undefined ? '' : `_${term}`}`;
}

const MAX_TABLES = 1000;
const MAX_NAME_LENGTH = 1000;

/** The options of a change feed subscription. */
export interface FeedOptions {
  readonly tables?: readonly string[] | undefined;
  readonly after?: string | undefined;
  readonly initial?: boolean | undefined;
}

/** Returns an error message if the options of a change feed are invalid, or undefined. */
export function feedOptionsError({
  tables,
  after,
  initial,
}: { [Name in keyof FeedOptions]: unknown }): string | undefined {
  if (tables !== undefined) {
    const isName = (name: unknown): boolean =>
      typeof name === 'string' && name !== '' && name.length <= MAX_NAME_LENGTH;
    if (!Array.isArray(tables) || tables.length === 0 || tables.length > MAX_TABLES || !tables.every(isName))
      return `"tables" must list 1 to ${MAX_TABLES} table names: omit it to receive all tables`;
  }
  if (after !== undefined && (typeof after !== 'string' || parsePosition(after) === undefined)) {
    const given = typeof after === 'string' ? JSON.stringify(after.slice(0, 100)) : `a value of type ${typeof after}`;
    return `"after" must be the position of an earlier event or a read token, not ${given}`;
  }
  return initial === undefined || typeof initial === 'boolean' ? undefined : '"initial" must be true or false';
}

/** The options of a subscription to the names of changed databases. */
export interface DatabaseWatchOptions {
  readonly match: string;
  readonly after?: string | undefined;
}

/** The databases that have changed since the previous event. A name can be reported again without another change. */
export interface DatabaseChanges {
  /** The databases that were written to or created. */
  readonly changed: readonly string[];
  readonly deleted: readonly string[];
  /** If true, `changed` lists all matching databases, and any other one has been deleted or is not readable. */
  readonly reset: boolean;
  /** Pass it as `after` to continue after this event. It is also a read token. */
  readonly position: string;
}

/** Returns an error message if the options of a database subscription are invalid, or undefined. */
export function databaseWatchError({ match, after, ...others }: DatabaseWatchOptions): string | undefined {
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) return `unknown option ${JSON.stringify(unknown.slice(0, 100))}`;
  return patternError(match) ?? feedOptionsError({ after });
}
