/** Sends the leader the statistics of the transactions that an embedded client has run (design rules, "Lock grants"). */

import type { Timer } from '../../base/host/types.ts';
import type { ClientHost } from '../host.ts';
import type { Pool } from './pool.ts';
import type { PooledSession } from './pooled-session.ts';

const REPORT_DELAY_MS = 200;

export class GrantReporter {
  readonly #host: ClientHost;
  readonly #database: string;
  readonly #pool: Pool;
  #timer: Timer | undefined = undefined;

  constructor(host: ClientHost, database: string, pool: Pool) {
    this.#host = host;
    this.#database = database;
    this.#pool = pool;
  }

  get #sinceMs(): number | undefined {
    return this.#host.grantReceiver?.unreportedSinceMs(this.#database);
  }

  /** Must be called before the session of a transaction returns to the pool, which may never have an idle one. */
  transactionEnded(session: PooledSession): void {
    const sinceMs = this.#sinceMs;
    if (sinceMs === undefined) return;
    if (this.#host.clock.monotonicMs() - sinceMs >= REPORT_DELAY_MS) this.#send(session);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#sinceMs === undefined || this.#pool.isClosed) return;
    this.#timer ??= this.#host.clock.setTimer(REPORT_DELAY_MS, () => {
      this.flush();
      this.#schedule();
    });
  }

  /** Sends the report if a connection is idle. It is not worth opening one. */
  flush(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    const session = this.#sinceMs === undefined ? undefined : this.#pool.takeIdle('read');
    if (session === undefined) return;
    this.#send(session);
    this.#pool.release(session);
  }

  #send(session: PooledSession): void {
    if (!session.acceptsGrants || session.isBroken || !session.isIdle) return;
    const json = this.#host.grantReceiver!.takeReport(this.#database);
    session.connection.call({ kind: 'grantReport', json }).catch(() => {});
  }
}
