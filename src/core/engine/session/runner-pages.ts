/** Lends a database version to a write runner, and publishes the pages that the runner changes. */

import { SQLITE_FULL } from '../../../base/lib/sqlite-codes.ts';
import { freePageCount, PAGE_SIZE, unpackPages } from '../../pages/index.ts';
import type { SharedSlotState, SpaceDemand, WriteSet, PackedPages } from '../../pages/index.ts';
import { databasesFullMessage, diskSpaceError, quotaError, SqlError, catchSqlError } from '../../sqlite/index.ts';
import { DatabaseImage } from '../database/database-image.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import { cannotShrinkError } from '../failure.ts';
import type { SessionEngine } from './interfaces.ts';
import type { WriteBase, WriteResult } from '../runners/write-messages.ts';
import { isQuerying, newProgressCounters, decodeWriteProgress, setQuerying } from '../runners/write-meter.ts';
import type { WriteReport } from '../runners/write-meter.ts';

/** The client on whose behalf a runner writes. */
export interface RunnerClient {
  readonly engine: SessionEngine;
  readonly database: ReplicatedDatabase;
  readonly level: number;
}

type RunnerChanges = NonNullable<WriteResult['changed']>;

export class RunnerPages {
  readonly #client: RunnerClient;
  /** The client's permission level when the write began. */
  readonly #permissionLevel: number;
  /** Pins the version that the write starts from, for as long as a thread reads it. */
  #image: DatabaseImage | undefined = undefined;
  /** Protects the slots of the page file that the thread writes, until they are published or the thread has stopped. */
  #claim: SharedSlotState | undefined = undefined;
  #progressCounters: Uint32Array | undefined = undefined;

  constructor(client: RunnerClient) {
    this.#client = client;
    this.#permissionLevel = client.level;
  }

  /** Lends the committed version to a runner until `release`. `offset` is the position of its first statement. */
  shareVersion(offset: number): WriteBase {
    const { database } = this.#client;
    const { store } = database;
    const { pool } = store;
    this.#image = new DatabaseImage(database);
    this.#claim = pool.file?.slots.openClaim();
    this.#progressCounters = newProgressCounters(offset);
    return {
      version: this.#image.shared(),
      claim: this.#claim,
      meter: this.#progressCounters,
      mayShrink: store.mayShrink,
      otherDatabasePages: pool.databasePages - store.size,
      limits: pool.limits,
      quota: store.quota(),
    };
  }

  /** Returns the progress of the write, or undefined until a runner has started it. */
  report(sql: Uint8Array): WriteReport | undefined {
    if (this.#progressCounters === undefined) return undefined;
    const { store } = this.#client.database;
    return decodeWriteProgress(this.#progressCounters, sql, store.size - freePageCount(store.firstPage(store.newest)));
  }

  onStepStart(): void {
    if (this.#progressCounters !== undefined) setQuerying(this.#progressCounters, false);
  }

  get isQuerying(): boolean {
    return this.#progressCounters !== undefined && isQuerying(this.#progressCounters);
  }

  /** Makes the runner's changes the newest version, or returns why that is not possible. Needs the write lock. */
  publish(changed: RunnerChanges, rows: Uint8Array | undefined): SqlError | undefined {
    const rejection = this.#publishRejection(changed, rows);
    if (rejection === undefined)
      this.#client.database.publish('stored' in changed ? changed : this.#toWriteSet(changed));
    return rejection;
  }

  #toWriteSet({ pages, size }: PackedPages): WriteSet {
    const set = this.#client.database.store.begin();
    set.keepInMemory();
    unpackPages(pages, set);
    set.truncate(size);
    return set;
  }

  /** Returns why the changes cannot be published, or undefined. Checks again, as conditions can change while the runner works. */
  #publishRejection(changed: RunnerChanges, rows: Uint8Array | undefined): SqlError | undefined {
    const { size } = changed.usage;
    const { database, engine, level } = this.#client;
    const { store } = database;
    const rejection = engine.writeRejection();
    if (rejection !== undefined) return rejection;
    if (level < this.#permissionLevel) return engine.permissions.deniedError(database.key, 'write');
    if (size < store.size && !store.mayShrink) return cannotShrinkError();
    if (!store.allowsSize(size)) return new SqlError(SQLITE_FULL, databasesFullMessage(store));
    return (
      quotaError(store, changed.usage) ??
      diskSpaceError(store, demandOf(changed, store.size)) ??
      unreadLimitError(this.#client, rows)
    );
  }

  /** Releases the slots and the version that the runner no longer uses. */
  release(): void {
    if (this.#claim !== undefined) this.#client.database.store.pool.file!.slots.closeClaim(this.#claim);
    this.#claim = undefined;
    this.#image?.release();
    this.#image = undefined;
  }
}

function demandOf(changed: RunnerChanges, oldSize: number): SpaceDemand {
  const { size, onlyDeletes } = changed.usage;
  const isSpilled = 'stored' in changed;
  const pages = isSpilled ? changed.pages.length : Math.floor(changed.pages.length / PAGE_SIZE);
  return { pages, unspilledPages: isSpilled ? 0 : pages, grows: size > oldSize, mayUseReserve: onlyDeletes };
}

/** Returns an error if the rows of a write would exceed the memory limit for unread responses. */
export function unreadLimitError({ engine }: RunnerClient, rows: Uint8Array | undefined): SqlError | undefined {
  const error = rows && catchSqlError(() => engine.unread.admit(rows.length));
  return error instanceof SqlError ? error : undefined;
}
