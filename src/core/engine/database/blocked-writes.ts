/** Reports the databases whose writes keep failing or waiting because one holder keeps the write lock. */

import type { Clock, Logger } from '../../../base/host/types.ts';
import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import type { Finding } from '../../../base/lib/finding.ts';
import type { ClosableDatabase } from './interfaces.ts';

/** A client with a short timeout can fail behind any transaction, so shorter holds are not reported. */
const MIN_HOLD_MS = 5000;
const MIN_BLOCKED_WRITES = 2;
const MAX_FINDINGS = 3;

type LockedDatabase = Pick<ClosableDatabase, 'name' | 'lock' | 'batches'>;

export class BlockedWrites {
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** The blocked databases, each with the time at which its reported holder got the lock. */
  #blocked = new Map<LockedDatabase, number>();

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock;
    this.#logger = logger;
  }

  /** Finds the blocked databases, and logs each holder once. */
  check(databases: Iterable<LockedDatabase>): void {
    const reported = this.#blocked;
    this.#blocked = new Map();
    for (const database of databases) {
      if (!this.#isBlocked(database)) continue;
      const { acquiredAtMs } = database.lock;
      this.#blocked.set(database, acquiredAtMs);
      if (reported.get(database) !== acquiredAtMs)
        this.#logger.warn(describe(database), 'writes are blocked because the write lock is held');
    }
  }

  get findings(): Finding[] {
    const blocked = [...this.#blocked.keys()].filter(database => this.#isBlocked(database));
    return blocked.slice(0, MAX_FINDINGS).map(one => {
      const { database, blockedWrites, holder, remedy } = describe(one);
      const message = `${blockedWrites} writes to ${JSON.stringify(database)} have failed or are waiting, because ${holder}: ${remedy}`;
      return { kind: 'writes-blocked', severity: 'warning', message };
    });
  }

  #isBlocked({ lock, batches }: LockedDatabase): boolean {
    if (lock.failedWaits + lock.waiting < MIN_BLOCKED_WRITES || (lock.owner === undefined && !batches.hasBacklog))
      return false;
    return this.#clock.monotonicMs() - lock.acquiredAtMs >= MIN_HOLD_MS;
  }
}

interface Blockage {
  readonly database: string;
  readonly blockedWrites: number;
  readonly holder: string;
  readonly remedy: string;
}

function describe({ name, lock, batches }: LockedDatabase): Blockage {
  const effect = { database: decodeUtf8(name), blockedWrites: lock.failedWaits + lock.waiting };
  // The next holder only waits for that commit, so stopping it would not help.
  if (batches.hasBacklog)
    return {
      ...effect,
      holder: 'a large transaction is being replicated',
      remedy: 'wait, since it cannot be canceled',
    };
  const peer = lock.owner?.peer;
  const client = peer === undefined ? 'its client' : `the client at ${peer}`;
  const remedy = `wait if it is planned work, such as a migration. To roll it back, stop ${client}, or terminate it in the console (serve --http)`;
  return { ...effect, holder: lock.describeOwner()!, remedy };
}
