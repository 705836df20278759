/** A dedicated connection from `reserve`. The caller begins and ends transactions manually. */

import { Transaction, type ClientParts } from '../transactions/transaction.ts';
import type { PooledSession } from './pooled-session.ts';

export class Reserved extends Transaction implements AsyncDisposable {
  readonly #release: () => Promise<void>;
  #isOpen = true;

  /** @internal */
  constructor(client: ClientParts, session: PooledSession, release: () => Promise<void>) {
    super(client, session, undefined);
    this.#release = release;
  }

  /** Allows all statements. @internal */
  protected override checkPlan(): void {}

  /** Does nothing, because the caller tracks whether a transaction is open. */
  protected override async examine(): Promise<void> {}

  /** Waits for running statements, rolls back an open transaction, and returns the connection or closes it. */
  async release(): Promise<void> {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    await this.leave(undefined);
    await this.#release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}
