/** The state that a `Database` shares with its statements. */

import type { SyncConnection } from '../connection.ts';
import { translatedError } from './error.ts';

export interface State {
  readonly connection: SyncConnection;
  /** The `verbose` option. */
  readonly log: ((sql: string) => void) | undefined;
  isOpen: boolean;
  /** Whether a statement is running. User functions that it calls must not run other statements. */
  isBusy: boolean;
  iterators: number;
  isUnsafe: boolean;
  /** Whether new statements return integers as bigints. */
  bigints: boolean;
}

const BUSY = 'the connection is busy with another statement';

export function checkOpen({ isOpen }: State): void {
  if (!isOpen) throw new TypeError('the database was closed');
}

export function checkIdle({ isBusy }: State): void {
  if (isBusy) throw new TypeError(BUSY);
}

export function checkReady(state: State): void {
  checkOpen(state);
  checkIdle(state);
}

export function checkNoIterators({ iterators }: State): void {
  if (iterators > 0) throw new TypeError(BUSY);
}

/** Writes are not allowed during iteration, except in unsafe mode. */
export function checkMayChange(state: State): void {
  if (!state.isUnsafe) checkNoIterators(state);
}

/** Runs `work` on the connection, and converts its errors to those of better-sqlite3. */
export function whileBusy<T>(state: State, work: () => T): T {
  state.isBusy = true;
  try {
    return work();
  } catch (error) {
    throw translatedError(error);
  } finally {
    state.isBusy = false;
  }
}
