/**
 * The lock table. Each held lock is a row with its owner and a renewal counter.
 *
 * Existing databases store this table, and a client may have no permission to add a column to it. The lease
 * duration is therefore part of the owner id. The silence (the time since the last renewal, as measured by waiters) is
 * stored in a second row, whose name is a BLOB and so cannot collide with a lock name.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { LOCK_TABLE as TABLE } from '../../base/lib/helper-tables.ts';
import { isBusy } from '../transport/failure.ts';
import type { CallOptions } from '../types.ts';
import type { StatementExecutor } from './database.ts';
import { withHelperTable } from './helper-table.ts';

const CREATE_TABLE_SQL = `CREATE TABLE IF NOT EXISTS ${TABLE} (name TEXT PRIMARY KEY, owner TEXT NOT NULL, renewals INTEGER NOT NULL) WITHOUT ROWID`;
const READ_SQL = `SELECT held.owner, held.renewals, coalesce(silence.renewals, 0) FROM ${TABLE} AS held LEFT JOIN ${TABLE} AS silence
  ON silence.name = CAST(held.name AS BLOB) AND silence.owner = held.owner || ' ' || held.renewals WHERE held.name = ?`;
const INSERT_SQL = `INSERT INTO ${TABLE} VALUES (?, ?, 0) ON CONFLICT DO NOTHING`;
const TAKE_OVER_SQL = `UPDATE ${TABLE} SET owner = ?2, renewals = 0 WHERE name = ?1 AND owner = ?3 AND renewals = ?4`;
const RENEW_SQL = `UPDATE ${TABLE} SET renewals = renewals + 1 WHERE name = ? AND owner = ?`;
const RECORD_SILENCE_SQL = `INSERT INTO ${TABLE} SELECT CAST(name AS BLOB), owner || ' ' || renewals, ?4 FROM ${TABLE}
  WHERE name = ?1 AND owner = ?2 AND renewals = ?3 ON CONFLICT (name) DO UPDATE SET owner = excluded.owner, renewals = excluded.renewals
  WHERE owner <> excluded.owner OR renewals < excluded.renewals`;
const RELEASE_SQL = `DELETE FROM ${TABLE} WHERE name IN (?1, CAST(?1 AS BLOB)) AND (SELECT owner FROM ${TABLE} WHERE name = ?1) = ?2`;

/**
 * Lock timings, as fractions of the lease (design rules, "Locks"). A waiter stores a claim at `claim`, and takes the lock at
 * 1. The owner gives up the lock a tenth of the lease before that, to allow for late timers and clock drift.
 */
export const LEASE_FRACTIONS: Readonly<Record<'renewal' | 'claim' | 'afterRenewal' | 'afterRead' | 'step', number>> = {
  /** The interval between renewals. */
  renewal: 0.2,
  /** The silence after which a waiter stores a claim, its notice of takeover. The rest of the lease runs from the claim. */
  claim: 0.4,
  /** How long the owner holds the lock after sending a successful renewal. */
  afterRenewal: 0.9,
  /** How long the owner holds the lock after sending a read that found no claim. */
  afterRead: 0.5,
  /** How often waiters store the silence, and how often an owner that cannot renew reads its row. */
  step: 0.1,
};

export interface LockState {
  readonly owner: string;
  readonly renewals: number;
  /** A lower bound on the time since the last renewal, as stored by waiters. */
  readonly silentMs: number;
}

/** Reads use a separate connection, so that they do not queue behind writes that are waiting for the write lock. */
export interface LockConnections {
  readonly reads: StatementExecutor;
  readonly writes: StatementExecutor;
}

/** Returns an owner id. It includes the lease duration, which waiters need. */
export const ownerId = (unique: string, leaseMs: number): string => `${unique}/${Math.ceil(leaseMs)}`;

/** Returns the lease duration in an owner id, or undefined if the id has none. */
export function parseLeaseMs(owner: string): number | undefined {
  const digits = /\/(\d+)$/.exec(owner)?.[1];
  return digits === undefined ? undefined : Number(digits);
}

export const claimAfterMs = (leaseMs: number): number => Math.ceil(LEASE_FRACTIONS.claim * leaseMs);

/** The statements for one lock. They all autocommit, so a partitioned client never holds the write lock. */
export class LockRow {
  readonly name: string;
  readonly #connections: LockConnections;

  constructor(connections: LockConnections, name: string) {
    this.name = name;
    this.#connections = connections;
  }

  /** Returns undefined if the lock is free. */
  async read(options: CallOptions): Promise<LockState | undefined> {
    const { reads, writes } = this.#connections;
    const read = async (): Promise<readonly (readonly unknown[])[]> =>
      reads.query(READ_SQL, [this.name], { ...options, rows: 'array' });
    const [row] = await withHelperTable(writes, TABLE, CREATE_TABLE_SQL, read);
    return row && { owner: row[0] as string, renewals: Number(row[1]), silentMs: Number(row[2]) };
  }

  /** Acquires the lock if its row still matches `state`. Returns true on success. */
  tryAcquire(owner: string, state: LockState | undefined, options: CallOptions): Promise<boolean> {
    if (state === undefined) return this.#tryWrite(INSERT_SQL, [owner], options);
    return this.#tryWrite(TAKE_OVER_SQL, [owner, state.owner, state.renewals], options);
  }

  /** Returns false if the lock is free or has another owner. */
  renew(owner: string, options: CallOptions): Promise<boolean> {
    return this.#tryWrite(RENEW_SQL, [owner], options);
  }

  /** Stores the time since the last renewal, unless the owner has renewed since or a longer time is already stored. */
  async recordSilence({ owner, renewals, silentMs }: LockState, options: CallOptions): Promise<void> {
    await this.#tryWrite(RECORD_SILENCE_SQL, [owner, renewals, silentMs], options);
  }

  /** Resolves with `busy` if another write may have blocked the release. Never rejects: if the release fails, the lease expires. */
  async release(owner: string, options: CallOptions = {}): Promise<'ended' | 'busy'> {
    const outcome = await this.#tryWrite(RELEASE_SQL, [owner], options).catch((error: unknown) => error);
    return outcome instanceof DqliteError && (isBusy(outcome) || outcome.code === 'TIMEOUT') ? 'busy' : 'ended';
  }

  async #tryWrite(sql: string, values: readonly (string | number)[], options: CallOptions): Promise<boolean> {
    const { rowsAffected } = await this.#connections.writes.exec(sql, [this.name, ...values], options);
    return rowsAffected > 0;
  }
}
