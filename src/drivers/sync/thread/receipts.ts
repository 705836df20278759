/**
 * Tags writes, so that the leader can report the outcome of a write whose response was lost (wire spec sections 3.27 to
 * 3.29; design rules, "Receipts").
 */

import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { STORED_FORMAT, expectKind, Collected, Plan, type LeaderSession } from '../../../client/internal.ts';
import { FrameParser, outcomeState } from '../../../protocol/wire/index.ts';

export interface Tag {
  /** A random id for the connection. */
  readonly writer: bigint;
  readonly sequence: number;
}

/** The values of `last_insert_rowid()` and `changes()`. */
export interface Counters {
  readonly lastInsertId: bigint;
  readonly changes: number;
}

export interface Progress extends Counters {
  /** A committed log index, at or after every write acknowledged on this connection. */
  readonly index: number;
}

/** The result of a request that was committed but whose response was lost. */
export interface Receipt extends Progress {
  readonly collected: Collected;
  /** Set if the statement failed. Some of its changes may still have been kept. */
  readonly error: Error | undefined;
  /** The remainder of a script, which has not run. */
  readonly rest: string;
}

/**
 * Returns the outcome of a request that was sent after log index `since` was committed. `absent` means that it was not
 * committed and never will be. `forgotten` means that this leader does not know.
 */
export async function requestOutcome(
  session: LeaderSession,
  tag: Tag & { readonly since: number },
  sql: string,
): Promise<Receipt | 'absent' | 'forgotten'> {
  const { state, index, tail, response } = expectKind(
    'outcome',
    await session.connection.call({ kind: 'outcome', ...tag }),
  );
  if (state !== outcomeState.committed) return state === outcomeState.absent ? 'absent' : 'forgotten';
  const plan = new Plan(sql);
  const messages = new FrameParser(response.length);
  messages.push(response);
  const withCounters = new Collected(plan, STORED_FORMAT);
  withCounters.message(messages.next()!);
  const collected = messages.bufferedBytes === 0 ? withCounters : new Collected(plan, STORED_FORMAT);
  for (let frame = messages.next(); frame !== undefined; frame = messages.next()) collected.message(frame);
  const end = await collected.ended;
  const error = end.kind === 'done' ? undefined : session.errorOf(plan, end, undefined);
  const rest = tail === 0 ? '' : decodeUtf8(plan.bytes.subarray(tail));
  return { ...withCounters.counters!, index, collected, error, rest };
}
