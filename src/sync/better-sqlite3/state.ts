/** What the statements of a `Database` share with it. */

import type { SyncConnection } from '../connection.ts';
import { translatedError } from './error.ts';

export interface State {
  readonly connection: SyncConnection;
  /** `verbose`. */
  readonly log: ((sql: string) => void) | undefined;
  isOpen: boolean;
  /** A statement runs. Functions of the program, which it calls, must not run others. */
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

/** While rows are iterated, nothing may change them, unless the program has asked for that. */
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
