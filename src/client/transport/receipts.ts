/**
 * Tags writes, and asks a leader what became of one whose response was lost (wire spec sections 3.27 to 3.29; design rules,
 * "Receipts").
 */

import { decodeUtf8 } from '../../lib/bytes.ts';
import { FrameParser, outcomeState, sessionOption } from '../../protocol/client/index.ts';
import { Collected } from './call.ts';
import { ofKind } from './connection.ts';
import { Plan } from '../query/plan.ts';
import type { Reserved } from '../pool/reserved.ts';
import { STORED } from './session.ts';

export interface Tag {
  /** A random number for one connection. */
  readonly writer: bigint;
  readonly sequence: number;
}

/** The values of `last_insert_rowid()` and `changes()`. */
export interface Counters {
  readonly lastInsertId: bigint;
  readonly changes: number;
}

export interface Progress extends Counters {
  /** A committed log entry. It is not before any write that was acknowledged on this connection. */
  readonly index: number;
}

/** What the lost response of a committed request said. */
export interface Receipt extends Progress {
  readonly collected: Collected;
  /** The statement failed, but may have kept rows. */
  readonly error: Error | undefined;
  /** The end of a script, which has not run. */
  readonly rest: string;
}

export const hasReceipts = (connection: Reserved): boolean => connection.session?.hasReceipts === true;

/**
 * Makes a connection the successor of an earlier one. A statement that needs temporary objects of that one is rejected. If the
 * server has receipts, it continues the counters, and idle transactions keep the write lock until another writer wants it.
 */
export async function resumeSession(connection: Reserved, { lastInsertId, changes }: Counters): Promise<void> {
  const { session } = connection;
  if (session !== undefined) session.isResumed = true;
  if (!hasReceipts(connection)) return;
  await session.connection.call({ kind: 'session', options: sessionOption.keepsIdleLock, lastInsertId, changes });
}

/** Tags the requests that follow on a connection. */
export async function setTag(connection: Reserved, tag: Tag): Promise<Progress> {
  return ofKind('tagged', await connection.session.connection.call({ kind: 'tag', ...tag }));
}

/**
 * Asks what became of a request with this SQL, which was sent after the log entry `since` was committed. `absent`: it was not
 * committed, and never will be. `forgotten`: this leader cannot tell.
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
