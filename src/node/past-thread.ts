/**
 * Runs historical queries on the archive. A worker thread reads the archive, so that the node is not blocked. The
 * thread exits after a minute without queries, which frees its memory.
 */

import type { PlaceOptions } from '../recovery/archive/index.ts';
import type { ReplayBatch } from '../core/feed/index.ts';
import {
  answerKeys,
  withoutKeySource,
  type KeysMessage,
  type Protection,
  type S3KeySource,
  type Thread,
  type Timer,
} from '../base/host/index.ts';
import type { PastReader } from './http/index.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import type { FeedTask } from '../core/feed/index.ts';
import type { FromPast, PastMoment, PastProgress, PastTask, ToPast } from '../recovery/point-in-time/past-question.ts';
import type { ClusterIdentity } from '../core/replica/index.ts';
import type { Parts } from './directory/open-directory.ts';

/** Referenced by URL instead of imported, because that module imports the node's code. */
const PROGRAM = {
  module: new URL('../recovery/point-in-time/past-program.js', import.meta.url).href,
  isBackground: true,
  borrowsFolders: true,
};

const IDLE_MS = 60_000;
const MAX_JOBS = 100;
/** The memory that the threads and caches need at most. Small databases need less: this multiple of their size. */
const MAX_MEMORY_BYTES = 192 * 1024 * 1024;
const MEMORY_FACTOR = 2.5;
/** How much memory may replace a temporary file when the disk is nearly full. */
const MAX_SPOOL_BYTES = 64 * 1024 * 1024;

/** The options for `openPast`. */
interface PastSource extends Protection {
  readonly servers: readonly string[];
  readonly archive: PlaceOptions;
  readonly cluster: string | undefined;
  readonly scratch: { readonly directory: string; readonly maxSpoolBytes: number };
}

interface Job {
  resolve(result: string | object): void;
  reject(error: Error): void;
  readonly onProgress: (progress: PastProgress) => void;
}

export class PastThread implements PastReader {
  readonly #parts: Parts;
  readonly #identity: ClusterIdentity;
  readonly #archive: PlaceOptions;
  #thread: Thread | undefined = undefined;
  /** The restore point that the thread has loaded. */
  #moment: PastMoment | undefined = undefined;
  /** Another name for that restore point, usually its last log index. Queries that use it need no new restore. */
  #alias: PastMoment | undefined = undefined;
  #jobs = new Map<number, Job>();
  #lastJob = 0;
  #idle: Timer | undefined = undefined;

  constructor(parts: Parts, identity: ClusterIdentity, archive: PlaceOptions) {
    this.#parts = parts;
    this.#identity = identity;
    this.#archive = archive;
  }

  /**
   * Resolves with the result as JSON. The thread holds one restore point at a time, so a query for a different one
   * aborts running queries. Rejects with DqliteError.
   */
  ask(at: PastMoment | undefined, task: PastTask, onProgress: Job['onProgress']): Promise<string> {
    return this.#run(at, task, onProgress) as Promise<string>;
  }

  /** Stops the thread, and with it all replays, if there is no result within `timeoutMs`. Rejects with DqliteError. */
  async replay(task: FeedTask, timeoutMs: number): Promise<ReplayBatch> {
    const { host, logger } = this.#parts;
    const timer = host.clock.setTimer(timeoutMs, () => {
      logger.warn({ database: task.database, timeoutMs }, 'the replay of a change feed from the archive has stalled');
      this.#stop(`the archive returned no changes within ${timeoutMs} ms`);
    });
    try {
      return (await this.#run(undefined, task, () => {})) as ReplayBatch;
    } finally {
      timer.cancel();
    }
  }

  #run(at: PastMoment | undefined, task: PastTask | FeedTask, onProgress: Job['onProgress']): Promise<string | object> {
    if (at !== undefined && at !== this.#moment && at !== this.#alias) {
      if (this.#moment !== undefined) this.#stop('another request is reading a different restore point: try again');
      this.#checkMemory();
      this.#moment = at;
    }
    if (this.#jobs.size >= MAX_JOBS) {
      throw new DqliteError('CONFIGURATION', `${MAX_JOBS} historical queries are running or waiting: try again later`);
    }
    if (this.#thread === undefined && at === undefined && task.kind !== 'changes') this.#checkMemory();
    this.#idle?.cancel();
    const { encryption, raft, options } = this.#parts;
    const scratch = { directory: options.directory, maxSpoolBytes: MAX_SPOOL_BYTES };
    const servers = raft.configuration.servers.map(({ address }) => address);
    const [archive, keys] = withoutKeySource(this.#archive);
    this.#thread ??= this.#start(keys);
    const job = ++this.#lastJob;
    const promise = new Promise<string | object>((resolve, reject) =>
      this.#jobs.set(job, { resolve, reject, onProgress }),
    );
    const message: ToPast<PastSource> = {
      job,
      task,
      at,
      options: { ...encryption.protection, servers, archive, cluster: this.#identity.id, scratch },
      asksForKeys: keys !== undefined,
    };
    this.#thread.post(message);
    return promise.finally(() => this.#rest());
  }

  close(): void {
    this.#stop('the node is shutting down');
  }

  /** Throws DqliteError if the node is too close to its memory limit. */
  #checkMemory(): void {
    const { engine, host } = this.#parts;
    if (host.memory === undefined) return;
    const freeBytes = (engine.options.maxMemoryBytes || host.memory.usableBytes()) - host.memory.residentBytes();
    if (freeBytes > Math.min(MAX_MEMORY_BYTES, engine.databaseBytes * MEMORY_FACTOR)) return;
    throw new DqliteError('CONFIGURATION', 'this node does not have enough free memory for a historical query', {
      hint: 'run the historical query on another machine: dqlite-node sql --at',
    });
  }

  #start(keys: S3KeySource | undefined): Thread {
    const jobs = this.#jobs;
    const thread: Thread = this.#parts.host.threads.start(PROGRAM, {
      received: message => {
        const answer = message as FromPast | KeysMessage;
        if ('kind' in answer) return void answerKeys(keys!, answer).then(reply => thread.post(reply));
        if (this.#thread === thread && 'json' in answer) this.#alias = answer.at;
        received(jobs, answer);
      },
      ended: error => {
        if (this.#thread === thread) this.#forget();
        const cause = error === undefined ? 'it was stopped' : messageOf(error);
        fail(jobs, `the worker thread for historical queries exited: ${cause}`);
      },
    });
    return thread;
  }

  /** Stops the thread after `IDLE_MS` without queries. */
  #rest(): void {
    if (this.#jobs.size > 0) return;
    this.#idle?.cancel();
    this.#idle = this.#parts.host.clock.setTimer(IDLE_MS, () => this.#stop(''));
  }

  #stop(reason: string): void {
    const [thread, jobs] = [this.#thread, this.#jobs];
    this.#forget();
    fail(jobs, reason);
    thread?.stop();
  }

  #forget(): void {
    this.#idle?.cancel();
    this.#thread = undefined;
    this.#moment = undefined;
    this.#alias = undefined;
    this.#jobs = new Map();
  }
}

function received(jobs: Map<number, Job>, message: FromPast): void {
  if (!('job' in message)) {
    for (const { onProgress } of jobs.values()) onProgress(message);
    return;
  }
  const job = jobs.get(message.job);
  jobs.delete(message.job);
  if ('json' in message) job?.resolve(message.json);
  else if ('batch' in message) job?.resolve(message.batch);
  else job?.reject(new DqliteError('CONFIGURATION', message.error, { hint: message.hint }));
}

function fail(jobs: Map<number, Job>, reason: string): void {
  for (const { reject } of jobs.values()) reject(new DqliteError('CLOSED', reason));
  jobs.clear();
}
