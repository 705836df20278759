/** The pages of the live database, as the restore point plus the commits since then (design rules, "Undo"). */

import { PageOverlay, fullyChangedPair } from '../archive/index.ts';
import type { DatabaseRewrite, SpoolOptions, ArchivedVersionPages, VersionPair } from '../archive/index.ts';
import { DumpReader, LeaderAccess } from '../../client/internal.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { DQLITE_NOTFOUND } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE } from '../../core/pages/index.ts';
import type { FramesCommand } from '../../core/disk-format/index.ts';
import { isDamageError } from '../archive/read/reader.ts';
import { readDumpedPages } from '../transfer/dumped-pages.ts';
import type { DatabaseAddress, LogPosition, TransferConnection } from '../transfer/server-connection.ts';
import type { SourceDatabase } from '../transfer/source-database.ts';
import { sleep } from '../../base/host/index.ts';

/** The archived log from a restore point up to `end`. The leader's log supplies the entries after `end`. */
interface LogAfterRestorePoint {
  /** The newest commit that rewrote the database. The consumer must close it. */
  readonly rewrite?: DatabaseRewrite | undefined;
  /** Commands with the same effect on the database as that log, or as the part of it after `rewrite`. */
  readonly commands: AsyncIterable<FramesCommand> | Iterable<FramesCommand>;
  readonly end: LogPosition;
}

export interface UndoTarget extends DatabaseAddress {
  /**
   * Opens the archived log after the restore point. Resolves with undefined if that point is not in the cluster's history.
   * With `everyCommit`, the result has every command of that log, uncombined, and no `rewrite`.
   */
  readonly laterLog?: ((everyCommit: boolean) => Promise<LogAfterRestorePoint | undefined>) | undefined;
  /** `at` is a log index, or a time in an abandoned history. `clients` lists those that had a grant on the database then. */
  readonly restorePoint?: { readonly at: number | string; readonly clients?: () => Promise<string[]> } | undefined;
  /** Where to store changed pages. By default, they stay in memory. */
  readonly spool?: SpoolOptions | undefined;
}

type OnCommit = (versions: VersionPair) => Promise<void>;

const IN_MEMORY_SPOOL: SpoolOptions = { open: undefined, memoryBytes: Infinity, maxMemoryBytes: Infinity };
/** An entry can commit before the leader has stored it. Wait for the leader with up to 1,000 pauses of 2 ms. */
const [STORE_PAUSE_MS, MAX_STORE_PAUSES] = [2, 1000];

/** Methods reject with DqliteError. */
export class LivePages {
  readonly #restorePointPages: ArchivedVersionPages;
  /** The newest commit that rewrote the whole database, if any. The overlay is then based on that commit, not the restore point. */
  #rewrite: DatabaseRewrite | undefined = undefined;
  #overlay: PageOverlay;
  readonly #server: TransferConnection;
  readonly #target: UndoTarget;
  /** The last log entry applied to the overlay. Undefined if the log is unavailable, in which case the pages come from a dump. */
  #position: LogPosition | undefined = undefined;
  #hasWalkedCommits = false;

  /** The caller must either call `start` or use only `walkCommits`, and must finally call `close`. */
  constructor(source: SourceDatabase, server: TransferConnection, target: UndoTarget) {
    this.#restorePointPages = pagesOf(source);
    this.#overlay = new PageOverlay(this.#restorePointPages, target.spool ?? IN_MEMORY_SPOOL);
    this.#server = server;
    this.#target = target;
  }

  /** The restore point, and the live database as of the last update. */
  get versions(): VersionPair {
    const { baseAndCommitted } = this.#overlay;
    return this.#rewrite === undefined
      ? baseAndCommitted
      : fullyChangedPair(this.#restorePointPages, baseAndCommitted.after);
  }

  /** Whether the pages come from the log instead of a dump, so that `update` reports individual commits. */
  get followsLog(): boolean {
    return this.#position !== undefined;
  }

  async start(): Promise<void> {
    this.#position = await this.#replayArchivedLog().catch((error: unknown) => {
      // Fall back to a dump, so that a gap or damage after the restore point does not prevent an undo.
      if (!isDamageError(error)) throw error;
      return undefined;
    });
    await this.update(async () => {});
  }

  /** Applies all commits made so far, and passes each to `onCommit`. Returns false if it had to read a dump instead. */
  async update(onCommit: OnCommit): Promise<boolean> {
    try {
      if (this.#position !== undefined && (await this.#applyLeaderLog(onCommit))) return true;
    } catch (error) {
      if (!this.tryFallBackToDump(error)) throw error;
    }
    this.#position = undefined;
    if (this.#rewrite !== undefined) this.#rebase(undefined);
    await this.#applyDump();
    return false;
  }

  /** Passes each commit since the restore point or the last call to `onCommit`. Returns false if the log has a gap. */
  async walkCommits(onCommit: OnCommit): Promise<boolean> {
    try {
      if (!this.#hasWalkedCommits) {
        this.#hasWalkedCommits = true;
        this.#position = await this.#replayArchivedLog(onCommit);
      }
      if (this.#position !== undefined && (await this.#applyLeaderLog(onCommit))) return true;
    } catch (error) {
      if (!isDamageError(error)) throw error;
    }
    this.#position = undefined;
    return false;
  }

  /** Whether `error` may come from damaged pages of `#rewrite`, which are read lazily. If so, the next `update` uses a dump. */
  tryFallBackToDump(error: unknown): boolean {
    if (this.#rewrite === undefined || !isDamageError(error)) return false;
    this.#position = undefined;
    return true;
  }

  close(): void {
    this.#overlay.close();
    this.#rewrite?.close();
  }

  #rebase(rewrite: DatabaseRewrite | undefined): void {
    this.close();
    this.#rewrite = rewrite;
    this.#overlay = new PageOverlay(rewrite?.version ?? this.#restorePointPages, this.#target.spool ?? IN_MEMORY_SPOOL);
  }

  /** Applies the archived log. Returns the position from which to read the leader's log, or undefined if there is none. */
  async #replayArchivedLog(onCommit?: OnCommit): Promise<LogPosition | undefined> {
    const later = this.#server.canReadLog ? await this.#target.laterLog?.(onCommit !== undefined) : undefined;
    if (later?.rewrite !== undefined) this.#rebase(later.rewrite);
    return (await this.#applyCommands(later?.commands ?? [], onCommit)) ? later?.end : undefined;
  }

  /** Returns false if a command cannot be applied to the overlay, such as a fork. */
  async #applyCommands(commands: LogAfterRestorePoint['commands'], onCommit: OnCommit | undefined): Promise<boolean> {
    for await (const command of commands) {
      if (!this.#overlay.canStage(command)) return false;
      if (!this.#overlay.stageCommand(command)) continue;
      await onCommit?.(this.#overlay.stagedVersions);
      this.#overlay.commit();
    }
    return true;
  }

  async #applyLeaderLog(onCommit: OnCommit): Promise<boolean> {
    for (let [goal, pauses] = [Infinity, 0]; this.#position!.index < goal;) {
      const piece = await this.#server.readLog(this.#target.database, this.#position!);
      if (piece === undefined || !(await this.#applyCommands(piece.commands, onCommit))) return false;
      goal = Math.min(goal, piece.commitIndex);
      if (piece.end.index === this.#position!.index && piece.end.index < goal) {
        if (++pauses > MAX_STORE_PAUSES) return false;
        await sleep(this.#target.host.clock, STORE_PAUSE_MS, true);
      }
      this.#position = piece.end;
    }
    return true;
  }

  async #applyDump(): Promise<void> {
    const { host, servers, database } = this.#target;
    const overlay = this.#overlay;
    overlay.discard();
    const known = overlay.baseAndCommitted.after;
    const connection = await new LeaderAccess(host, servers).connect();
    try {
      const dump = await DumpReader.begin(connection, database).catch((error: unknown) => {
        if (!(error instanceof DqliteError) || error.sqliteCode !== DQLITE_NOTFOUND) throw error;
      });
      const stageChanged = async (first: number, bytes: Uint8Array, mainSize: number | undefined): Promise<void> => {
        for (let [page, offset] = [first, 0]; offset < bytes.length; page++, offset += PAGE_SIZE) {
          const image = bytes.subarray(offset, offset + PAGE_SIZE);
          if (known.page(page) === undefined) await known.fetch(page);
          if (mainSize === undefined || Buffer.compare(known.page(page)!, image) !== 0) overlay.stage(page, image);
        }
      };
      overlay.resize(dump ? await readDumpedPages(dump, stageChanged) : 0);
      overlay.commit();
    } finally {
      connection.close();
    }
  }
}

function pagesOf(source: SourceDatabase): ArchivedVersionPages {
  const read = (page: number): Uint8Array => {
    const bytes = new Uint8Array(PAGE_SIZE);
    source.read(bytes, (page - 1) * PAGE_SIZE);
    return bytes;
  };
  return {
    size: source.size / PAGE_SIZE,
    page(page) {
      try {
        return read(page);
      } catch {
        // Treat any error as an unfetched page. If it was a different error, `fetch` throws it again.
        return undefined;
      }
    },
    fetch: async page => void (await source.withFetchRetry(() => read(page))),
  };
}
