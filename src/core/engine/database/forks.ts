/**
 * Copies a database to another name with one small log entry (design rules, "Forks"). The leader does not execute a fork
 * in advance. It holds the target's write lock until it has applied the entry, as followers do.
 */

import { DecodeError } from '../../../base/lib/bytes.ts';
import { SQLITE_CANTOPEN, SQLITE_FULL } from '../../../base/lib/sqlite-codes.ts';
import {
  Flush,
  isSchemaEmpty,
  PAGE_SIZE,
  setHeaderPageCount,
  spaceUsage,
  setSchemaCookie,
  headerPageCount,
} from '../../pages/index.ts';
import type { PageMapping } from '../../pages/index.ts';
import { encodeFork, type FramesCommand } from '../../disk-format/index.ts';
import {
  databasesFullMessage,
  diskSpaceError,
  pageFileError,
  quotaError,
  SqlError,
  catchSqlError,
} from '../../sqlite/index.ts';
import { databaseLocked, notLeader } from '../failure.ts';
import type { EngineBase } from './interfaces.ts';
import type { DoneCallback, ProposedCommand, IncompatibilityKind } from '../replicator.ts';
import { bytesToKey } from '../text/sql-text.ts';
import type { ReplicatedDatabase } from './database.ts';
import type { DatabaseCatalog } from './catalog.ts';
import type { Proposer } from './proposer.ts';
import type { LockOwner } from './write-lock.ts';

interface ForkEngine extends EngineBase {
  readonly catalog: DatabaseCatalog;
  readonly proposer: Proposer;
  readonly permissions: {
    check(user: string, key: string, right: 'read'): void;
    replacementRejection(user: string, key: string): SqlError | undefined;
  };
  readonly flusher: { readonly maxBytes: number };
  whenCurrent(ready: () => void, key: string): void;
}

export interface ForkRequest {
  /** Database names, as byte strings. */
  readonly source: string;
  readonly target: string;
  readonly user: string;
  /** Returns an error if the client is fenced because its epoch has ended. */
  readonly fencingError: () => SqlError | undefined;
  /** Receives the index of the committed entry, or 0 if nothing was changed and the client must copy the pages. */
  readonly finished: (outcome: number | SqlError) => void;
}

interface PendingFork extends ForkRequest, LockOwner {
  readonly database: ReplicatedDatabase;
}

const FORK_LOCK_OWNER = {
  idleSince: undefined,
  isShortLived: false,
  abort() {},
  describe: () => 'a fork has been running',
};

export class ForkManager {
  readonly #engine: ForkEngine;
  /** Whether all members that receive the log can apply forks. */
  areSupported = true;
  /** Receives the source and the target of each applied fork. */
  onApplied: (keys: readonly string[]) => void = () => {};
  /** The forks that this leader has proposed, by log index. */
  readonly #proposedForks = new Map<number, PendingFork>();

  constructor(engine: ForkEngine) {
    this.#engine = engine;
  }

  /** Starts a fork. Either throws SqlError or calls `request.finished` exactly once. */
  request(request: ForkRequest): void {
    const { catalog, clock } = this.#engine;
    this.#checkAllowed(request);
    const database = catalog.open(request.target);
    const { lock } = database;
    const fork = { ...request, ...FORK_LOCK_OWNER, database };
    const settled: DoneCallback = error => {
      if (error === undefined && lock.owner === fork) this.#propose(fork);
      else this.#finish(fork, this.#engine.writeRejection() ?? notLeader());
    };
    // Defer `settled`, because `whenCurrent` can call back while entries are being applied.
    const granted = (): void =>
      database.whenAllCommitted(error =>
        this.#engine.whenCurrent(() => clock.defer(() => settled(error)), request.source),
      );
    const expired = (): void =>
      this.#finish(fork, this.#engine.writeRejection() ?? databaseLocked(lock.describeOwner()));
    database.retain();
    this.#engine.guard(() => database.commitGroup());
    if (lock.request({ owner: fork, deadlineMs: 0, granted, expired })) granted();
  }

  #checkAllowed({ source, target, user, fencingError }: ForkRequest): void {
    const { permissions } = this.#engine;
    const rejection = this.#engine.writeRejection() ?? fencingError();
    if (rejection !== undefined) throw rejection;
    permissions.check(user, source, 'read');
    const denial = permissions.replacementRejection(user, target);
    if (denial !== undefined) throw denial;
  }

  #propose(fork: PendingFork): void {
    const replicator = this.#engine.proposer.replicator!;
    const outcome = catchSqlError(() => {
      this.#checkAllowed(fork);
      return replicator.canPropose ? this.#commandFor(fork) : notLeader();
    });
    if (outcome === undefined || outcome instanceof SqlError) {
      this.#engine.whenSendable(error => this.#finish(fork, error ?? outcome ?? 0));
    } else this.#proposedForks.set(replicator.propose([outcome]), fork);
  }

  /** Returns the log command for a fork, or undefined if the client must copy the pages instead. Throws SqlError. */
  #commandFor({ source: key, database: target }: PendingFork): ProposedCommand | undefined {
    const { catalog, proposer } = this.#engine;
    if (!this.areSupported) return undefined;
    const source = catalog.find(key);
    if (source === undefined || source.isEmpty) {
      throw new SqlError(SQLITE_CANTOPEN, 'the database to copy does not exist');
    }
    const version = proposer.proposedVersionOf(source);
    const size = source.store.sizeAt(version);
    const firstPage = source.store.firstPage(version).slice();
    const { store } = target;
    // Fall back to a copy if the target has a schema, or the source has none (it may be the target of an uncommitted fork).
    if (isSchemaEmpty(firstPage) || !isSchemaEmpty(store.firstPage(store.newest))) return undefined;
    const shrinks = size < store.size;
    if (shrinks && !store.mayShrink) return undefined;
    const pendingPages = [...this.#proposedForks.values()].reduce(
      (sum, other) => sum + catalog.sizeWithPartsOf(other.source),
      0,
    );
    if (!store.allowsSize(size + pendingPages)) throw new SqlError(SQLITE_FULL, databasesFullMessage(store));
    // The fork shares the pages that are in the page file, and copies the others.
    const unspilledPages = Math.min(size, store.pool.slabs.usedImages);
    const demand = { pages: 1, unspilledPages, grows: true, mayUseReserve: false };
    const rejection = quotaError(store, spaceUsage(size, firstPage)) ?? diskSpaceError(store, demand);
    if (rejection !== undefined) throw rejection;
    setHeaderPageCount(firstPage, size);
    // Without a new cookie, SQLite would keep using its cached schema of the target.
    setSchemaCookie(firstPage, store.schemaCookieAt(store.newest) + 1);
    return { data: encodeFork(target.name, source.name, firstPage), shrinks };
  }

  #finish(fork: PendingFork, outcome: number | SqlError): void {
    fork.database.lock.release(fork);
    fork.database.release();
    fork.finished(outcome);
  }

  /** Fails the proposed forks and frees their write locks. Writes queued for those locks must be gone or rejected. */
  failAll(error: () => SqlError): void {
    const forks = [...this.#proposedForks.values()];
    this.#proposedForks.clear();
    for (const fork of forks) this.#finish(fork, error());
  }

  /** Applies a committed fork. Throws DecodeError if the source does not match. */
  apply(index: number, command: FramesCommand): IncompatibilityKind {
    const { catalog } = this.#engine;
    const [key, firstPage] = [bytesToKey(command.name), command.pageData(0)];
    const source = catalog.pagesOf(bytesToKey(command.source!));
    if (source === undefined || source.size !== headerPageCount(firstPage) || key === bytesToKey(command.source!)) {
      throw new DecodeError('the source of a fork is missing or has another size', 0);
    }
    catalog.dropDormant(key);
    const target = catalog.open(key);
    target.changedIndex = index;
    const obstacle = this.#withSourcePages(source, pages => target.replaceByFork(pages, firstPage));
    this.onApplied([bytesToKey(command.source!), key]);
    const fork = this.#proposedForks.get(index);
    this.#proposedForks.delete(index);
    if (fork !== undefined) this.#finish(fork, index);
    return obstacle;
  }

  /**
   * Calls `use` with the source's pages. If memory is short, first writes the pages to the page file, so that forks cannot
   * exhaust memory.
   */
  #withSourcePages(source: PageMapping, use: (pages: PageMapping) => IncompatibilityKind): IncompatibilityKind {
    const { pool, flusher } = this.#engine;
    const hasRoom = source.images.size <= 1 || pool.slabs.usedImages * PAGE_SIZE <= flusher.maxBytes;
    if (hasRoom || pool.file === undefined) return use(source);
    const flush = new Flush(pool, source);
    let pages = source;
    try {
      pages = { size: source.size, images: new Map(), stored: flush.finish() };
    } catch (error) {
      // A committed entry cannot be rejected, so keep the pages in memory if the disk fails.
      if (!(pageFileError(error) instanceof SqlError)) throw error;
    }
    const obstacle = use(pages);
    flush.close();
    return obstacle;
  }
}
