/** What statements and backups need of their database. */

import type { EventEmitter } from 'node:events';
import type { CallScheduler } from './scheduler.ts';

export const INTERNALS: unique symbol = Symbol('internals');

export interface Internals {
  readonly scheduler: CallScheduler;
  /** How often `interrupt` has been called. */
  interrupts: number;
}

export interface Owner extends EventEmitter {
  /** @internal */
  readonly [INTERNALS]: Internals;
}
