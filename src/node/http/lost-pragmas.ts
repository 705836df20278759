/**
 * Remembers the HTTP clients that have turned foreign keys off on a stream without writing there. Such a client probably expects
 * the setting on its next stream (design rules, "Foreign keys that stay on").
 */

import type { Clock } from '../../base/host/types.ts';
import type { DropTableGuard } from '../../core/engine/index.ts';

/** Carries a record between members in both directions, so that it survives a leader change. */
export const LOST_PRAGMA_HEADER = 'dqlite-node-lost-pragma';
export const LOST_PRAGMA_MS = 600_000;
export const MAX_LOST_PRAGMAS = 10_000;

const LOST_PRAGMA_MESSAGE =
  'DROP TABLE would delete or change rows in other tables, because PRAGMA foreign_keys=OFF was sent on another HTTP ' +
  'stream and does not apply to this one. Send both on the same stream or in one request. Instead of drizzle-kit push, use ' +
  'drizzle-kit generate and dqlite-node migrate. If those rows should change, send PRAGMA foreign_keys=ON first';

interface PragmaRecord {
  /** The wall time of the last change. It orders the copies that members exchange. */
  version: number;
  expiresMs: number;
  /** The number of streams that have turned foreign keys off and have not written. */
  streams: number;
}

/** The records of one node, by credential and database. */
export class LostPragmas {
  readonly #clock: Pick<Clock, 'wallMs'>;
  readonly #records = new Map<string, PragmaRecord>();

  constructor(clock: Pick<Clock, 'wallMs'>) {
    this.#clock = clock;
  }

  /** Returns a view of a client's record. Each stream needs its own view. */
  of(user: string, database: string): LostPragma {
    return new LostPragma(this.#clock, this.#records, `${user} ${database}`);
  }
}

export class LostPragma implements DropTableGuard {
  readonly message: string = LOST_PRAGMA_MESSAGE;
  readonly #clock: Pick<Clock, 'wallMs'>;
  readonly #records: Map<string, PragmaRecord>;
  readonly #key: string;
  /** Removes this stream from the record. */
  #withdraw: (() => void) | undefined = undefined;

  constructor(clock: Pick<Clock, 'wallMs'>, records: Map<string, PragmaRecord>, key: string) {
    this.#clock = clock;
    this.#records = records;
    this.#key = key;
  }

  get isActive(): boolean {
    const record = this.#record;
    return record !== undefined && record.streams > 0 && this.#clock.wallMs() < record.expiresMs;
  }

  /** Counts the stream immediately, because a client can abandon it, or close it only after its next statement. */
  turnedOff(): void {
    this.#withdraw?.();
    const record = this.isActive ? this.#record! : { version: 0, expiresMs: 0, streams: 0 };
    const previousMs = record.expiresMs;
    // No two streams get the same time, so each can recognize its own extension.
    const expiresMs = Math.max(this.#clock.wallMs() + LOST_PRAGMA_MS, previousMs + 1);
    record.version = this.#nextVersion();
    record.expiresMs = expiresMs;
    record.streams++;
    this.#store(record);
    this.#withdraw = () => {
      record.version = this.#nextVersion();
      record.streams--;
      if (record.expiresMs === expiresMs) record.expiresMs = previousMs;
    };
  }

  /** Leaves an inactive record, which overrides the older copies of other members. */
  turnedOn(): void {
    if (this.isActive) this.#store({ version: this.#nextVersion(), expiresMs: 0, streams: 0 });
  }

  /** Must be called when the stream commits a write, which has then used the setting. */
  wrote(): void {
    this.#withdraw?.();
    this.#withdraw = undefined;
  }

  /** Returns the record for another member, if there is one. */
  encode(): string | undefined {
    const record = this.#record;
    return record && `${record.version} ${this.isActive ? Math.ceil(record.expiresMs) : 0}`;
  }

  /** Adopts the result of another member's `encode`, if it is valid and newer. */
  merge(encoded: unknown): void {
    const match = typeof encoded === 'string' ? /^(\d{1,15}) (\d{1,15})$/.exec(encoded) : null;
    if (match === null) return;
    const version = Number(match[1]);
    if (version <= (this.#record?.version ?? 0)) return;
    this.#store({ version, expiresMs: Math.min(Number(match[2]), this.#clock.wallMs() + LOST_PRAGMA_MS), streams: 1 });
  }

  get #record(): PragmaRecord | undefined {
    return this.#records.size === 0 ? undefined : this.#records.get(this.#key);
  }

  #nextVersion(): number {
    return Math.max(Math.ceil(this.#clock.wallMs()), (this.#record?.version ?? 0) + 1);
  }

  #store(record: PragmaRecord): void {
    const records = this.#records;
    records.delete(this.#key);
    records.set(this.#key, record);
    if (records.size > MAX_LOST_PRAGMAS) records.delete(records.keys().next().value!);
  }
}
