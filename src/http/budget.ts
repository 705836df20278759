/** Limits the memory that clients use together. */

import { ALWAYS_FREE } from '../server/index.ts';
import { Failure } from './failure.ts';

export class MemoryBudget {
  readonly #limit: number;
  readonly #users: string;
  #used = 0;

  /** `users` is the subject of the error message, in the plural. */
  constructor(limit: number, users: string) {
    this.#limit = limit;
    this.#users = users;
  }

  /**
   * Throws Failure if there is not enough memory left. Then nothing was taken. `own`: what the client has taken already.
   * Each client may always have a little, so that one client cannot take everything.
   */
  take(size: number, own: number): void {
    if (this.#used + size > this.#limit && own + size > this.#limit / ALWAYS_FREE) {
      throw new Failure('LIMIT', `${this.#users} on this node exceed the memory limit`, 503);
    }
    this.#used += size;
  }

  free(size: number): void {
    this.#used -= size;
  }
}
