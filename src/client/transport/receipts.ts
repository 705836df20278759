/**
 * Tags writes, so that the leader can report the outcome of a write whose response was lost (wire spec sections 3.27 to
 * 3.29; design rules, "Receipts").
 */

import { decodeUtf8 } from '../../base/lib/bytes.ts';
import { FrameParser, outcomeState, sessionOption } from '../../protocol/wire/index.ts';
import { Collected } from './call.ts';
import { ofKind } from './connection.ts';
import { Plan } from '../query/plan.ts';
import type { Reserved } from '../pool/reserved.ts';
import { STORED } from './session.ts';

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

export const hasReceipts = (connection: Reserved): boolean => connection.session?.hasReceipts === true;

/**
 * Marks a connection as the replacement for a lost one. Statements that need the old connection's temporary objects are
 * rejected. If the server supports receipts, it restores the counters, and idle transactions keep the write lock until
 * another writer needs it.
 */
export async function resumeSession(connection: Reserved, { lastInsertId, changes }: Counters): Promise<void> {
  const { session } = connection;
  if (session !== undefined) session.isResumed = true;
  if (!hasReceipts(connection)) return;
  await session.connection.call({ kind: 'session', options: sessionOption.keepsIdleLock, lastInsertId, changes });
}

/** Tags subsequent requests on a connection. */
export async function setTag(connection: Reserved, tag: Tag): Promise<Progress> {
  return ofKind('tagged', await connection.session.connection.call({ kind: 'tag', ...tag }));
}

/** Runs `work`. Calls `sent` as soon as `work` has sent the statement `sql`, before its response arrives. */
export async function afterSending<T>(
  connection: Reserved,
  sql: string,
  work: (connection: Reserved) => Promise<T>,
  sent: (connection: Reserved) => void,
): Promise<T> {
  const { session } = connection;
  session.onSent = plan => {
    if (plan.sql === sql) sent(connection);
  };
  try {
    return await work(connection);
  } finally {
    session.onSent = undefined;
  }
}

/**
 * Returns the outcome of a request that was sent after log index `since` was committed. `absent` means that it was not
 * committed and never will be. `forgotten` means that this leader does not know.
 */
export async function askOutcome(
  connection: Reserved,
  tag: Tag & { readonly since: number },
  sql: string,
): Promise<Receipt | 'absent' | 'forgotten'> {
  const { session } = connection;
  const { state, index, tail, response } = ofKind(
    'outcome',
    await session.connection.call({ kind: 'outcome', ...tag }),
  );
  if (state !== outcomeState.committed) return state === outcomeState.absent ? 'absent' : 'forgotten';
  const plan = new Plan(sql);
  const messages = new FrameParser(response.length);
  messages.push(response);
  const counted = new Collected(plan, STORED);
  counted.message(messages.next()!);
  const collected = messages.bufferedBytes === 0 ? counted : new Collected(plan, STORED);
  for (let frame = messages.next(); frame !== undefined; frame = messages.next()) collected.message(frame);
  const end = await collected.ended;
  const error = end.kind === 'done' ? undefined : session.errorOf(plan, end, undefined);
  const rest = tail === 0 ? '' : decodeUtf8(plan.bytes.subarray(tail));
  return { ...counted.counters!, index, collected, error, rest };
}
