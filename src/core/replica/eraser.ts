/**
 * Removes erased databases from this node's files (design rules, "Erasure"). One round covers all erasures up to a log index. It
 * keeps no state but its result, so it starts over after a failure or a restart.
 */

import { AssertionError } from '../../base/lib/assert.ts';
import { messageOf } from '../../base/lib/errors.ts';
import type { Finding } from '../../base/lib/finding.ts';
import type { ErasureReport } from '../../protocol/report.ts';
import { DatabaseImage } from '../engine/index.ts';
import { isSetAside, KEPT_SNAPSHOTS, kindOfOldFile, SlotWipe, type PageStorage } from '../log/index.ts';
import type { StoredVersion } from '../pages/index.ts';
import type { LogIndex } from '../raft/index.ts';
import type { Applier } from './applier.ts';
import type { FollowerMonitor } from './followers.ts';
import type { IdFile } from './id-file.ts';
import type { IncomingSnapshots } from './incoming-snapshots.ts';
import type { PageMaintenance } from './page-maintenance.ts';
import { FAILURE_PAUSE_MS, pauseEndMs } from './pacing.ts';
import type { RaftLoop } from './raft-loop.ts';
import type { SnapshotManager } from './snapshots.ts';

/** The line of `dqlite-node-id` with the index of the last complete round. */
const ERASED_KEY = 'erased';
const REPORT_AFTER_MS = 60_000;
/** Limits the wait for a silent member if `replaceAfterMs` is so long that it turns replacement off. */
const MAX_RESTART_MS = 600_000;
const READ_STALL_MS = 10_000;
/** Longer than `READ_STALL_MS`, because an upload shows progress only with each chunk of 4 MB. */
const UPLOAD_STALL_MS = 30_000;

const READ_CANCELED = 'the read was canceled, because it stalled and blocked an erasure';
const UPLOAD_CANCELED = 'the upload was canceled, because it stalled and blocked an erasure: upload the file again';

const READER_WAIT = 'a transaction, query, export or change feed is still reading the database';
const TRANSFER_WAIT = 'a reader, or a transfer of a snapshot to a member or the archive, still uses old pages';
const WRITER_WAIT = 'a long write or an upload has reserved old pages';
const DELETION_WAIT = 'the leader has not deleted the database: repeat the erasure to see why';

export interface EraserParts {
  readonly applier: Applier;
  readonly snapshots: SnapshotManager;
  readonly incomingSnapshots: IncomingSnapshots;
  readonly pageMaintenance: PageMaintenance | undefined;
  readonly followers: FollowerMonitor;
  /** A member that has been silent for less than this may be only restarting. */
  readonly replaceAfterMs: number;
  readonly idFile: IdFile;
}

/** Returns what a step is waiting for, or undefined if it can continue. */
type Obstacle = () => string | undefined;

export class Eraser {
  readonly #loop: RaftLoop;
  readonly #parts: EraserParts;
  /** The index of the last complete round. Undefined until the stored one is checked. */
  #erasedIndex: LogIndex | undefined;
  #setAside: readonly string[] = [];
  /** The running task. Never rejects. */
  #running: Promise<void> | undefined = undefined;
  #waitsFor: string | undefined = undefined;
  #wake: (() => void) | undefined = undefined;
  #pendingSinceMs: number | undefined = undefined;
  #pausedUntilMs = 0;

  constructor(loop: RaftLoop, parts: EraserParts) {
    this.#loop = loop;
    this.#parts = parts;
    const { idFile } = parts;
    // A node that has lost its log keeps this file, and may receive the erased entries again.
    if (Number(idFile.note(ERASED_KEY)) >= loop.log.firstIndex) idFile.change(idFile.self!, { [ERASED_KEY]: '0' });
    this.#erasedIndex = idFile.note(ERASED_KEY) === undefined ? 0 : undefined;
  }

  get report(): ErasureReport {
    return { entry: this.#erasedIndex ?? 0, waitsFor: this.#waitsFor, setAside: this.#setAside };
  }

  get findings(): Finding[] {
    if (this.#loop.clock.monotonicMs() - (this.#pendingSinceMs ?? Infinity) < REPORT_AFTER_MS) return [];
    const message = `an erasure is pending: ${this.#waitsFor ?? DELETION_WAIT}`;
    return [{ kind: 'erasure-pending', severity: 'warning', message }];
  }

  /** Must be called several times a second. */
  tick(): void {
    const { clock, engine } = this.#loop;
    const { lastIndex, undeletedKeys } = engine.permissions.erasures;
    const isDue = lastIndex > (this.#erasedIndex ?? -1);
    const isPending = isDue || (undeletedKeys.size > 0 && engine.isLeading);
    this.#pendingSinceMs = isPending ? (this.#pendingSinceMs ?? clock.monotonicMs()) : undefined;
    this.#wake?.();
    if (!isDue || this.#running !== undefined || this.#parts.applier.isPaused) return;
    if (clock.monotonicMs() < this.#pausedUntilMs) return;
    const task = this.#erasedIndex === undefined ? this.#loadLastRound() : this.#runRound(lastIndex);
    this.#running = task
      .catch((error: unknown) => this.#handleFailure(error))
      .finally(() => (this.#running = undefined));
  }

  /** Ends the running round. The loop must be stopped. Never rejects. */
  async stop(): Promise<void> {
    this.#wake?.();
    await this.#running;
  }

  async #loadLastRound(): Promise<void> {
    const { idFile } = this.#parts;
    await idFile.save();
    const index = Number(idFile.note(ERASED_KEY)) || 0;
    const names = await this.#loop.log.listFiles();
    this.#finishRound(names.some(name => kindOfOldFile(name, index) !== undefined) ? 0 : index, names);
  }

  async #runRound(index: LogIndex): Promise<void> {
    const { engine, log, logger, raft } = this.#loop;
    const { idFile, incomingSnapshots } = this.#parts;
    const keys = new Set(engine.permissions.erasures.keysAfter(this.#erasedIndex!));
    for (const upload of engine.uploads) upload.cancelIfErased();
    await this.#releaseOldVersions(keys);
    await this.#waitFor(() => this.#archiveObstacle(index));
    await this.#waitFor(() => (incomingSnapshots.hasAnyBefore(index) ? TRANSFER_WAIT : undefined));
    await this.#replaceSnapshots(index);
    await this.#removeEntries(index);
    const names = await log.listFiles();
    const old = names.filter(name => kindOfOldFile(name, index) !== undefined);
    if (old.length > 0 || log.firstIndex <= index) throw new Error(`old files could not be removed: ${old.join(', ')}`);
    if (log.pages !== undefined) {
      await this.#waitForOldPages(log.pages, keys);
      await this.#wipe(log.pages);
    }
    await idFile.write(idFile.self ?? { id: raft.id, address: raft.address }, { [ERASED_KEY]: String(index) });
    this.#finishRound(index, names);
    logger.info({ index }, 'erased databases were removed from the data directory');
  }

  #finishRound(index: LogIndex, fileNames: readonly string[]): void {
    this.#erasedIndex = index;
    this.#setAside = fileNames.filter(isSetAside);
    this.#waitsFor = undefined;
    this.#pendingSinceMs = undefined;
  }

  /** Waits for the readers of the erased content. A database that has stayed open also keeps that content as its base until a flush. */
  async #releaseOldVersions(keys: ReadonlySet<string>): Promise<void> {
    const { engine } = this.#loop;
    const open = [...engine.databases.values()].filter(({ key }) => keys.has(key));
    for (const [database, version] of open.map(each => [each, each.store.committed] as const)) {
      const { key, store, changes } = database;
      const isOpen = (): boolean => engine.databases.get(key) === database;
      if (isOpen()) changes.erased(version);
      await this.#waitFor(() => {
        if (!isOpen() || !store.hasPinBefore(version)) return undefined;
        this.#cancelStalledReads(key);
        return READER_WAIT;
      });
      if (isOpen() && store.baseAt(store.committed).size > 0)
        await engine.flusher.flushAndRelease(new DatabaseImage(database));
    }
  }

  /** A stalled export or mirror would otherwise block this erasure, and all later ones, for as long as it is connected. */
  #cancelStalledReads(key: string): void {
    const { clock, engine } = this.#loop;
    const stalledMs = clock.monotonicMs() - READ_STALL_MS;
    for (const read of engine.streams) {
      if (read instanceof DatabaseImage && read.databaseKey === key && read.lastReadMs <= stalledMs)
        read.cancelRead(READ_CANCELED);
    }
  }

  /** Takes snapshots until none precedes the entry, and the newest covers its whole segment. */
  async #replaceSnapshots(index: LogIndex): Promise<void> {
    const { log } = this.#loop;
    const { applier, snapshots } = this.#parts;
    // A snapshot that is being written may have no file yet.
    await snapshots.pendingWrite;
    for (let taken = 0; taken < KEPT_SNAPSHOTS; taken++) {
      const hasOld = (await log.listFiles()).some(name => kindOfOldFile(name, index) === 'snapshot');
      if (!hasOld && (log.firstIndex > index || log.isRemovable(index))) return;
      // The first snapshot has closed the segment.
      const isUncommitted = (): boolean => applier.lastIndex < log.segmentEndOf(index);
      if (taken > 0) await this.#waitFor(() => (isUncommitted() ? 'the log has uncommitted entries' : undefined));
      snapshots.takeAnother();
      await this.#waitFor(() =>
        snapshots.isAnotherDue ? (snapshots.persistentError ?? 'a snapshot is being written') : undefined,
      );
    }
  }

  async #removeEntries(index: LogIndex): Promise<void> {
    const { snapshots } = this.#parts;
    const startMs = this.#loop.clock.monotonicMs();
    await this.#waitFor(() => {
      const last = this.#loop.log.segmentEndOf(index);
      const obstacle = this.#archiveObstacle(last) ?? this.#memberObstacle(last, startMs);
      return obstacle ?? (snapshots.tryRemoveUpTo(last) ? undefined : 'a snapshot is being written');
    });
    await snapshots.pendingWrite;
  }

  #archiveObstacle(index: LogIndex): string | undefined {
    const isNeeded = index >= this.#loop.log.firstIndex && !this.#loop.pollArchive(index);
    return isNeeded ? 'the archive does not have the latest log entries yet' : undefined;
  }

  /**
   * A member that misses the entries needs a snapshot of all databases, so a silent one gets time to restart. That time counts
   * from `startMs` at the latest, so a member that keeps crashing cannot renew it.
   */
  #memberObstacle(index: LogIndex, startMs: number): string | undefined {
    const { clock, log, raft } = this.#loop;
    const { followers, replaceAfterMs } = this.#parts;
    if (index < log.firstIndex) return undefined;
    const nowMs = clock.monotonicMs();
    const restartMs = Math.min(replaceAfterMs, MAX_RESTART_MS);
    for (const member of raft.progress?.values() ?? []) {
      if (member.match >= index) continue;
      const { address } = member.peer;
      if (followers.stateOf(member, nowMs) !== 'gone') return `${address} does not have the latest log entries yet`;
      if (nowMs - Math.min(member.lastReplyMs, startMs) < restartMs)
        return `${address} is down, and has up to ${restartMs / 1000} s to restart`;
    }
    return undefined;
  }

  /** Waits until each stored version is released, or is known not to be the content of an erased database. */
  async #waitForOldPages({ file: { slots } }: PageStorage, keys: ReadonlySet<string>): Promise<void> {
    let suspects = slots.retained;
    await this.#waitFor(() => {
      const retained = new Set(slots.retained);
      for (const version of this.#harmlessVersions(keys)) retained.delete(version);
      suspects = suspects.filter(version => version.size > 0 && retained.has(version));
      return suspects.length > 0 ? TRANSFER_WAIT : undefined;
    });
  }

  *#harmlessVersions(erasedKeys: ReadonlySet<string>): Iterable<StoredVersion> {
    const { engine, log } = this.#loop;
    yield* log.rootVersions;
    for (const [, base] of engine.catalog.baseVersions()) yield base;
    for (const [key, { store }] of engine.databases) if (!erasedKeys.has(key)) yield* store.bases;
  }

  async #wipe(pages: PageStorage): Promise<void> {
    const { clock, engine } = this.#loop;
    const maintenance = this.#parts.pageMaintenance!;
    const wipe = new SlotWipe(pages, () => this.#harmlessVersions(new Set()));
    this.#waitsFor = 'unused pages are being overwritten';
    for (;;) {
      const startMs = clock.monotonicMs();
      const outcome = await maintenance.runExclusively(() => wipe.step(() => this.#loop.isStopped));
      if (outcome === 'done') break;
      if (outcome === 'blocked')
        for (const upload of engine.uploads) upload.cancelIfStalled(UPLOAD_STALL_MS, UPLOAD_CANCELED);
      const endMs = clock.monotonicMs();
      const resumeMs = outcome === 'more' ? endMs : pauseEndMs('erasure', startMs, endMs);
      await this.#waitFor(() => (clock.monotonicMs() < resumeMs ? (maintenance.damage ?? WRITER_WAIT) : undefined));
    }
    if (!(await pages.isAtPath())) throw new Error('the page file was removed or replaced: restart this node');
  }

  /** Checks at each tick until there is no obstacle. Rejects when the node stops. */
  async #waitFor(obstacle: Obstacle): Promise<void> {
    while (!this.#loop.isStopped) {
      const reason = this.#parts.applier.isPaused ? 'a snapshot is being installed' : obstacle();
      if (reason === undefined) return;
      this.#waitsFor = reason;
      await new Promise<void>(resolve => (this.#wake = resolve));
    }
    throw new Error('the node has stopped');
  }

  #handleFailure(error: unknown): void {
    const { clock, logger, isStopped } = this.#loop;
    this.#pausedUntilMs = clock.monotonicMs() + FAILURE_PAUSE_MS;
    this.#waitsFor = messageOf(error);
    if (error instanceof AssertionError)
      logger.error({ invariant: error.message }, 'an erasure invariant was violated: report this bug');
    else if (!isStopped) logger.warn({ error: messageOf(error) }, 'an erasure failed: retrying');
  }
}
