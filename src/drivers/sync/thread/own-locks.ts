/**
 * Rejects a blocking call that would wait for a lock of another connection of the same thread. That connection cannot
 * release the lock until the call returns (design rules, "Locks of the same thread").
 */

import { DqliteError } from '../../../base/lib/errors.ts';
import { SQLITE_BUSY } from '../../../base/lib/sqlite-codes.ts';
import type { Client } from '../../../client/index.ts';
import { isBusy } from '../../../client/internal.ts';

export interface LockHolder {
  readonly session: {
    readonly hasWriteLock: boolean;
    isOpenOn(address: string | undefined): Promise<boolean>;
    markWriteLockLost(): void;
  };
  /** Resolves when the latest call has ended. A call of the `sqlite3` API may still be running. */
  lastCall: Promise<unknown> | undefined;
}

/** Represents a transaction of `embed`'s client. Its connection is in the blocked thread, so the leader cannot be asked about it. */
export function createEmbedHolder(): LockHolder {
  const session = {
    hasWriteLock: true,
    isOpenOn: async () => true,
    markWriteLockLost: (): void => void (session.hasWriteLock = false),
  };
  return { session, lastCall: undefined };
}

const MESSAGE = 'database is locked: another connection of this thread has an open transaction';

const ownLockError = (): DqliteError =>
  new DqliteError('SQLITE', MESSAGE, {
    hint: 'end that transaction first, or use one connection',
    sqliteCode: SQLITE_BUSY,
    committed: false,
  });

/** Whether the error is an SQLITE_BUSY that neither a retry nor a longer timeout can avoid. */
export const isOwnLockError = (error: unknown): boolean => error instanceof DqliteError && error.message === MESSAGE;

/** Resolves with the connection among `others` that still has the write lock after its latest call has ended. */
export async function findWriteLockHolder(others: readonly LockHolder[]): Promise<LockHolder | undefined> {
  const holder = others.find(({ session }) => session.hasWriteLock);
  // A COMMIT that has been sent finishes by itself.
  await holder?.lastCall;
  return holder?.session.hasWriteLock === true ? holder : undefined;
}

/**
 * Rejects with SQLITE_BUSY if one of `others` holds the write lock. `connect` must return a client that does not wait
 * for the lock. The leader decides, because it may have rolled the holder back, or may do so now if the holder is idle.
 */
export async function checkWriteLockNotOwn(
  others: readonly LockHolder[],
  connect: () => Promise<Client>,
): Promise<void> {
  const holder = await findWriteLockHolder(others);
  if (holder === undefined) return;
  const client = await connect();
  let leader: string | undefined;
  try {
    await using connection = await client.reserve();
    leader = connection.session.connection.memberAddress;
    await connection.exec('BEGIN IMMEDIATE');
    holder.session.markWriteLockLost();
    await connection.exec('ROLLBACK');
  } catch (error) {
    // The call itself reports any other error.
    if (!(error instanceof DqliteError && isBusy(error))) return;
    if (await holder.session.isOpenOn(leader)) throw ownLockError();
    // The lock belongs to another connection, perhaps to the caller's optimistic transaction.
    holder.session.markWriteLockLost();
    await checkWriteLockNotOwn(others, connect);
  } finally {
    await client.close();
  }
}
