/** Runs historical queries on the archive in a worker thread. The thread exits after an idle minute to free its memory. */

import { splitKeySource, Rpc, loadCredentials } from '../base/host/index.ts';
import type { Protection, S3KeySource, Thread, Timer } from '../base/host/index.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import type { ReplayBatch, FeedReplayTask } from '../core/feed/index.ts';
import type { ClusterIdentity } from '../core/replica/index.ts';
import type { PlaceOptions } from '../recovery/archive/index.ts';
import type {
  RestorePointText,
  RestoreProgress,
  RestorePointTask,
  RestorePointCallbacks,
  RestorePointMethods,
} from '../recovery/point-in-time/restore-point-tasks.ts';
import type { NodeParts } from './directory/open-directory.ts';
import { HistoryQueue } from './history-queue.ts';
import type { HistoryCaller, HistoryReader } from './http/index.ts';

/** The worker's module. It is referenced by URL instead of imported, because it imports the node's code. */
const WORKER_PROGRAM = {
  module: new URL('../recovery/point-in-time/restore-point-program.js', import.meta.url).href,
  borrowsDirectories: true,
};

const IDLE_TIMEOUT_MS = 60_000;
/** A query needs free memory of `MEMORY_PER_DATABASE_BYTE` times the size of the databases, capped at this amount. */
const MAX_REQUIRED_FREE_BYTES = 192 * 1024 * 1024;
const MEMORY_PER_DATABASE_BYTE = 2.5;
/** When the disk is nearly full, up to this much memory is used instead of a temporary file. */
const MAX_SPOOL_BYTES = 64 * 1024 * 1024;

/** The options for `openPast`. */
interface HistorySource extends Protection {
  readonly servers: readonly string[];
  readonly archive: PlaceOptions;
  readonly cluster: string | undefined;
  readonly scratch: { readonly directory: string; readonly maxSpoolBytes: number };
}

type WorkerRpc = Rpc<RestorePointMethods<HistorySource>>;
type OnProgress = (progress: RestoreProgress) => void;

export class HistoryThread implements HistoryReader {
  readonly #parts: NodeParts;
  readonly #identity: ClusterIdentity;
  readonly #archive: PlaceOptions;
  #worker: { readonly thread: Thread; readonly rpc: WorkerRpc } | undefined = undefined;
  /** The restore point that the thread has loaded. */
  #restorePoint: RestorePointText | undefined = undefined;
  /** Another way to specify `#restorePoint`, usually its last log index. A query for it needs no new restore. */
  #restorePointAlias: RestorePointText | undefined = undefined;
  readonly #progressListeners = new Set<OnProgress>();
  readonly #queue = new HistoryQueue(() => this.#stop('the request was canceled'));
  #idleTimer: Timer | undefined = undefined;

  constructor(parts: NodeParts, identity: ClusterIdentity, archive: PlaceOptions) {
    this.#parts = parts;
    this.#identity = identity;
    this.#archive = archive;
  }

  /**
   * Resolves with the result as JSON. The thread holds one restore point at a time, so a query for a different one
   * waits for the running queries. Rejects with DqliteError, or with the error of `caller.authorize`.
   */
  runTask(at: RestorePointText | undefined, task: RestorePointTask, caller: HistoryCaller): Promise<string> {
    return this.#queue.add({
      user: caller.user,
      signal: caller.signal,
      isWrite: task.kind === 'undo' || (task.kind === 'revert' && !task.isPreview),
      canShare: () => this.#restorePoint === undefined || !this.#needsRestore(at),
      run: () => this.#run(at, task, caller),
    });
  }

  #needsRestore(at: RestorePointText | undefined): boolean {
    return at !== undefined && at !== this.#restorePoint && at !== this.#restorePointAlias;
  }

  async #run(
    at: RestorePointText | undefined,
    task: RestorePointTask,
    { authorize, onProgress }: HistoryCaller,
  ): Promise<string> {
    const historyLimit = authorize();
    if (this.#needsRestore(at)) {
      if (this.#restorePoint !== undefined) this.#stop('');
      this.#checkMemory();
      this.#restorePoint = at;
    }
    return this.#callWorker(at === undefined && task.kind !== 'changes', async (rpc, ...source) => {
      if (at !== undefined) this.#progressListeners.add(onProgress);
      const result = await rpc
        .call('ask', { ...task, historyLimit }, at, ...source)
        .finally(() => this.#progressListeners.delete(onProgress));
      if (this.#worker?.rpc === rpc) this.#restorePointAlias = result.at;
      return result.json;
    });
  }

  /** Replays a change feed from the archive. On timeout, stops the thread, which aborts all replays. Rejects with DqliteError. */
  async replay(task: FeedReplayTask, timeoutMs: number): Promise<ReplayBatch> {
    const { host, logger } = this.#parts;
    const timer = host.clock.setTimer(timeoutMs, () => {
      logger.warn({ database: task.database, timeoutMs }, 'the replay of a change feed from the archive has stalled');
      this.#stop(`the archive returned no changes within ${timeoutMs} ms`);
    });
    try {
      return await this.#callWorker(true, (rpc, ...source) => rpc.call('replay', task, ...source));
    } finally {
      timer.cancel();
    }
  }

  /** Makes a call on the worker thread, starting it if needed. If `checksMemory` is set, first checks that it fits in memory. */
  #callWorker<T>(
    checksMemory: boolean,
    call: (rpc: WorkerRpc, source: HistorySource, hasKeyCallback: boolean) => Promise<T>,
  ): Promise<T> {
    if (this.#worker === undefined && checksMemory) this.#checkMemory();
    this.#idleTimer?.cancel();
    const { encryption, raft, options } = this.#parts;
    const scratch = { directory: options.directory, maxSpoolBytes: MAX_SPOOL_BYTES };
    const servers = raft.configuration.servers.map(({ address }) => address);
    const [archive, keys] = splitKeySource(this.#archive);
    const source = { ...encryption.protection, servers, archive, cluster: this.#identity.id, scratch };
    this.#worker ??= this.#start(keys);
    return call(this.#worker.rpc, source, keys !== undefined).finally(() => this.#stopWhenIdle());
  }

  close(): void {
    const reason = 'the node is shutting down';
    this.#queue.rejectWaiting(new DqliteError('CLOSED', reason));
    this.#stop(reason);
  }

  /** Throws DqliteError if the node is too close to its memory limit. */
  #checkMemory(): void {
    const { engine, host } = this.#parts;
    if (host.memory === undefined) return;
    const freeBytes = (engine.options.maxMemoryBytes || host.memory.usableBytes()) - host.memory.residentBytes();
    if (freeBytes > Math.min(MAX_REQUIRED_FREE_BYTES, engine.databaseBytes * MEMORY_PER_DATABASE_BYTE)) return;
    throw new DqliteError('CONFIGURATION', 'this node does not have enough free memory for a historical query', {
      hint: 'run the historical query on another machine: dqlite-node sql --at',
    });
  }

  #start(keys: S3KeySource | undefined): { readonly thread: Thread; readonly rpc: WorkerRpc } {
    const rpc: WorkerRpc = new Rpc({ post: message => thread.post(message) });
    const thread: Thread = this.#parts.host.threads.start(WORKER_PROGRAM, {
      received: rpc.serve<RestorePointCallbacks>({
        keys: () => loadCredentials(keys!),
        progress: progress => {
          if (this.#worker?.rpc === rpc) for (const listener of this.#progressListeners) listener(progress);
        },
      }),
      ended: error => {
        const cause = error === undefined ? 'it was stopped' : messageOf(error);
        if (this.#worker?.rpc === rpc) this.#stop(`the worker thread for historical queries exited: ${cause}`);
      },
    });
    return { thread, rpc };
  }

  #stopWhenIdle(): void {
    if (this.#worker?.rpc.pendingCount !== 0) return;
    this.#idleTimer?.cancel();
    this.#idleTimer = this.#parts.host.clock.setTimer(IDLE_TIMEOUT_MS, () => this.#stop(''));
  }

  #stop(reason: string): void {
    this.#idleTimer?.cancel();
    this.#worker?.rpc.rejectAll(new DqliteError('CLOSED', reason));
    this.#worker?.thread.stop();
    this.#worker = this.#restorePoint = this.#restorePointAlias = undefined;
  }
}
