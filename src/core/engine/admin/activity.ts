/** Lists running statements and lock holders for operators. It inspects the open sessions and keeps no history. */

import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import type { Engine } from '../engine.ts';
import type { WriteReport } from '../runners/write-meter.ts';
import { LongWrite } from '../session/long-write.ts';
import { Session } from '../session/session.ts';
import { keyToBytes } from '../text/sql-text.ts';

/** Requests and open transactions are listed only after they have lasted this long. */
const MIN_LISTED_AGE_MS = 100;
/** The maximum number of clients in one report. The longest-running work is listed first. */
const MAX_CLIENTS = 200;
const MAX_SQL_BYTES = 2000;

export interface Activity {
  /** Databases whose write lock is held or requested. */
  readonly locks: readonly LockActivity[];
  readonly clients: readonly ClientActivity[];
}

interface LockActivity {
  readonly database: string;
  /** A description of the lock holder and how long it has held the lock. Undefined if the lock is free. */
  readonly holder: string | undefined;
  /** The number of requests that wait for the lock. */
  readonly waiting: number;
}

export interface ClientActivity {
  /** Identifies this request or transaction. The client's next request or transaction gets a new id. */
  readonly id: string;
  readonly database: string;
  /** The address of the client, if it is known. */
  readonly client: string | undefined;
  /** The beginning of the running SQL; undefined between two requests. */
  readonly sql: string | undefined;
  readonly runsForMs: number | undefined;
  readonly transactionForMs: number | undefined;
  /** Whether this client holds the write lock. */
  readonly holdsLock: boolean;
  readonly waitsForLock: boolean;
  /** The progress of the client's long write or transaction, while a runner executes it. */
  readonly progress: WriteReport | undefined;
  /** The write has finished and is being replicated, so it cannot be canceled. */
  readonly isCommitting: boolean;
}

export class ActivityMonitor {
  readonly #engine: Engine;
  /** The number of each session, assigned when it is first listed. It is part of `ClientActivity.id`. */
  readonly #sessionNumbers = new WeakMap<Session, number>();
  #lastSessionNumber = 0;
  /** Distinguishes the ids of this process from those of other processes. */
  readonly #idPrefix: string;

  constructor(engine: Engine) {
    this.#engine = engine;
    this.#idPrefix = Math.floor(engine.clock.wallMs()).toString(36);
  }

  list(): Activity {
    const databases = [...this.#engine.databases.values()];
    const locks = databases.flatMap(({ key, lock }) =>
      lock.owner === undefined && lock.waiting === 0
        ? []
        : { database: databaseNameOf(key), holder: lock.describeOwner(), waiting: lock.waiting },
    );
    const clients = this.#busySessions().map(({ session, key, ageMs }) => ({
      ageMs,
      client: this.#describe(session, key),
    }));
    clients.sort((a, b) => b.ageMs - a.ageMs);
    return { locks, clients: clients.slice(0, MAX_CLIENTS).map(({ client }) => client) };
  }

  /** Cancels a request or transaction that `list` returned. Returns `ended`, or the reason why it cannot be canceled. */
  cancel(id: string, cause: string): 'ended' | 'finished' | 'committing' {
    const found = this.#busySessions().find(({ session }) => this.#idOf(session) === id);
    if (found === undefined) return 'finished';
    if (found.session.isCommitting) return 'committing';
    found.session.cancelWork(cause);
    return 'ended';
  }

  #busySessions(): { readonly session: Session; readonly key: string; readonly ageMs: number }[] {
    const nowMs = this.#engine.clock.monotonicMs();
    return [...this.#engine.databases.values()].flatMap(({ key, sessions }) =>
      [...sessions].flatMap(session => {
        if (!(session instanceof Session)) return [];
        const ageMs = nowMs - (session.workSinceMs ?? nowMs);
        return ageMs > MIN_LISTED_AGE_MS ? { session, key, ageMs } : [];
      }),
    );
  }

  #describe(session: Session, key: string): ClientActivity {
    const { peer, runningRequest } = session;
    const { transactionSinceMs, database } = session.client;
    const { owner } = database.lock;
    const nowMs = this.#engine.clock.monotonicMs();
    return {
      id: this.#idOf(session),
      database: databaseNameOf(key),
      client: peer,
      sql: runningRequest && decodeUtf8(runningRequest.sql.subarray(0, MAX_SQL_BYTES)),
      runsForMs: runningRequest && nowMs - runningRequest.startMs,
      transactionForMs: transactionSinceMs && nowMs - transactionSinceMs,
      holdsLock: session.holdsLock,
      waitsForLock: session.waitsForLock,
      progress:
        session.holdsLock && owner instanceof LongWrite ? owner.report() : session.client.longTransaction?.report(),
      isCommitting: session.isCommitting,
    };
  }

  #idOf(session: Session): string {
    const number = this.#sessionNumbers.getOrInsertComputed(session, () => ++this.#lastSessionNumber);
    return `${this.#idPrefix}-${number}-${Math.round(session.workSinceMs ?? 0)}`;
  }
}

const databaseNameOf = (key: string): string => decodeUtf8(keyToBytes(key));
