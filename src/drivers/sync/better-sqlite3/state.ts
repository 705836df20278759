/** The state that a `Database` shares with its statements. */

import type { SyncConnection } from '../connection.ts';
import { translateError } from './error.ts';

export interface DatabaseState {
  readonly connection: SyncConnection;
  /** The `verbose` option. */
  readonly log: ((sql: string) => void) | undefined;
  isOpen: boolean;
  /** Whether a statement is running. User functions that it calls must not run other statements. */
  isBusy: boolean;
  openIteratorCount: number;
  isUnsafe: boolean;
  /** Whether new statements return integers as bigints. */
  bigints: boolean;
}

const BUSY_MESSAGE = 'the connection is busy with another statement';

export function checkOpen({ isOpen }: DatabaseState): void {
  if (!isOpen) throw new TypeError('the database was closed');
}

export function checkIdle({ isBusy }: DatabaseState): void {
  if (isBusy) throw new TypeError(BUSY_MESSAGE);
}

export function checkReady(state: DatabaseState): void {
  checkOpen(state);
  checkIdle(state);
}

export function checkNoIterators({ openIteratorCount }: DatabaseState): void {
  if (openIteratorCount > 0) throw new TypeError(BUSY_MESSAGE);
}

/** Writes are not allowed during iteration, except in unsafe mode. */
export function checkWriteAllowed(state: DatabaseState): void {
  if (!state.isUnsafe) checkNoIterators(state);
}

/** Runs `work` on the connection, and converts its errors to those of better-sqlite3. */
export function runOnConnection<T>(state: DatabaseState, work: () => T): T {
  state.isBusy = true;
  try {
    return work();
  } catch (error) {
    throw translateError(error);
  } finally {
    state.isBusy = false;
  }
}
