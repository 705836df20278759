/**
 * The retained versions of the databases that have listeners anywhere in the cluster. Each database has a chain of pinned
 * versions. *Recent* versions are kept within a byte and time budget that all databases share. An older version is kept only
 * while a listener needs it, and the dropped versions after it are merged into one step.
 */

import type { ChangeListener, CommittedChange, ReplicatedDatabase } from '../engine/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { Queue } from '../../base/lib/queue.ts';
import { PAGE_SIZE, type Pin } from '../pages/index.ts';
import type { DiffSchema } from '../row-diff/index.ts';
import { ChangedPageSet } from './changed-pages.ts';

/** A lazily filled schema cache, shared by consecutive versions with the same schema. */
export interface SchemaCache {
  schema: DiffSchema | undefined;
}

export class RetainedVersion {
  readonly history: VersionHistory;
  readonly pin: Pin;
  readonly schemaCache: SchemaCache;
  /** This version is current from log index `index` up to, but not including, `endIndex`. */
  readonly index: number;
  endIndex: number = Infinity;
  previous: RetainedVersion | undefined = undefined;
  next: RetainedVersion | undefined = undefined;
  /** The pages that may differ in `next`. */
  readonly changed: ChangedPageSet = new ChangedPageSet();
  /** The number of pages that later versions have truncated, as a deletion or VACUUM does. */
  truncatedPages = 0;
  /** The number of listeners that need this version. */
  listenerCount = 0;
  /** When a newer version was committed. */
  replacedAtMs: number = Infinity;
  isRecent = true;

  constructor(history: VersionHistory, index: number, schemaSlot: SchemaCache) {
    const { store } = history.database;
    this.history = history;
    this.pin = store.pin(store.committed);
    this.index = index;
    this.schemaCache = schemaSlot;
  }

  /** An upper bound on the memory that this version keeps in use. */
  get bytes(): number {
    return Math.max(1, this.changed.size + this.truncatedPages) * PAGE_SIZE;
  }

  get isErased(): boolean {
    return this.pin.version < this.history.erasedBefore;
  }

  retain(): this {
    this.listenerCount++;
    return this;
  }

  release(): void {
    if (--this.listenerCount === 0 && !this.isRecent) this.history.remove(this);
  }
}

/** The recent versions of all databases, oldest first. Excludes the newest version of each database. */
export class RecentVersions {
  readonly maxBytes: number;
  readonly #maxMs: number;
  readonly #clock: Clock;
  readonly #versions = new Queue<RetainedVersion>();
  #bytes = 0;
  /** The versions that are no longer recent but that listeners still need, oldest first. */
  readonly heldByListeners: Set<RetainedVersion> = new Set();

  constructor(clock: Clock, maxBytes: number, maxMs: number) {
    this.#clock = clock;
    this.maxBytes = maxBytes;
    this.#maxMs = maxMs;
  }

  add(version: RetainedVersion): void {
    version.replacedAtMs = this.#clock.monotonicMs();
    this.#versions.push(version);
    this.#bytes += version.bytes;
    while (this.#bytes > this.maxBytes) this.#drop(this.#versions.shift()!);
  }

  expire(): void {
    const beforeMs = this.#clock.monotonicMs() - this.#maxMs;
    while ((this.#versions.peek()?.replacedAtMs ?? Infinity) < beforeMs) this.#drop(this.#versions.shift()!);
  }

  /** Forgets the versions of a history that has closed. */
  forget(history: VersionHistory): void {
    for (const version of this.#versions.drain()) {
      if (version.history === history) this.#bytes -= version.bytes;
      else this.#versions.push(version);
    }
  }

  /** Drops the erased versions, although they are recent. */
  dropErased(): void {
    for (const version of this.#versions.drain()) {
      if (version.isErased) this.#drop(version);
      else this.#versions.push(version);
    }
  }

  #drop(version: RetainedVersion): void {
    this.#bytes -= version.bytes;
    version.isRecent = false;
    if (version.listenerCount === 0) version.history.remove(version);
    else this.heldByListeners.add(version);
  }
}

export interface HistoryOwner {
  readonly recentVersions: RecentVersions;
  /** Whether the databases are being replaced by a snapshot, so that their content belongs to no log index. */
  readonly isInstalling: boolean;
  /** The last log index that was applied before the current snapshot installation began. */
  readonly indexBeforeSnapshot: number;
}

export class VersionHistory implements ChangeListener {
  readonly database: ReplicatedDatabase;
  readonly #owner: HistoryOwner;
  readonly #onVersionAdded: () => void;
  /** The newest version. Undefined if the history began during a snapshot install, until the install is complete. */
  newest: RetainedVersion | undefined = undefined;
  /** An erasure waits for the release of the versions before this one. */
  erasedBefore = 0;
  #hasNewSchema = false;

  /** `onVersionAdded` is called after each new version. */
  constructor(database: ReplicatedDatabase, owner: HistoryOwner, onVersionAdded: () => void) {
    this.database = database;
    this.#owner = owner;
    this.#onVersionAdded = onVersionAdded;
    database.retain();
    database.changes.listen(this);
    if (!owner.isInstalling) this.newest = new RetainedVersion(this, database.changedIndex, { schema: undefined });
  }

  /** Returns the version at a log index that this node has applied, or undefined if it is not retained. */
  at(index: number): RetainedVersion | undefined {
    let version = this.newest;
    while (version !== undefined && version.index > index) version = version.previous;
    return version !== undefined && index < version.endIndex ? version : undefined;
  }

  committed({ batch }: CommittedChange): void {
    this.newest?.changed.addAll(batch.pages);
    // A spilled batch may have replaced the whole database with a different schema that has the same cookie.
    if (batch.hasSpilled) this.#hasNewSchema = true;
    const index = this.database.changedIndex;
    if (!this.#owner.isInstalling) this.#append(index, index);
  }

  erased(version: number): void {
    this.erasedBefore = version;
    this.#owner.recentVersions.dropErased();
  }

  schemaForgotten(): void {
    this.#hasNewSchema = true;
  }

  restored(index: number): void {
    this.#append(index, this.#owner.indexBeforeSnapshot + 1);
  }

  /** Appends the committed version at `index`. `until` is the first log index at which the previous version may be outdated. */
  #append(index: number, until: number): void {
    const { newest: previous, database } = this;
    const { store } = database;
    const hasSameSchema =
      previous !== undefined &&
      !this.#hasNewSchema &&
      store.schemaCookieAt(previous.pin.version) === store.schemaCookieAt(store.committed);
    this.#hasNewSchema = false;
    const version = new RetainedVersion(this, index, hasSameSchema ? previous.schemaCache : { schema: undefined });
    this.newest = version;
    if (previous !== undefined) {
      version.previous = previous;
      previous.next = version;
      previous.endIndex = until;
      previous.truncatedPages = Math.max(0, store.sizeAt(previous.pin.version) - store.sizeAt(store.committed));
      this.#owner.recentVersions.add(previous);
    }
    this.#onVersionAdded();
  }

  /** Releases a version that is neither recent nor needed. */
  remove(version: RetainedVersion): void {
    const { previous, next } = version;
    next!.previous = previous;
    if (previous !== undefined) {
      previous.next = next;
      previous.changed.addAll(version.changed);
      previous.truncatedPages += version.truncatedPages;
    }
    // Unlink the version, so that stale references to it do not keep the rest of the chain in memory.
    version.previous = version.next = undefined;
    this.#owner.recentVersions.heldByListeners.delete(version);
    this.database.store.unpin(version.pin);
  }

  /** Releases all versions. All listeners must have been removed first. */
  close(): void {
    const { database, newest } = this;
    if (newest?.previous !== undefined) this.#owner.recentVersions.forget(this);
    for (let version = newest; version !== undefined; version = version.previous) database.store.unpin(version.pin);
    database.changes.unlisten(this);
    database.release();
  }
}
