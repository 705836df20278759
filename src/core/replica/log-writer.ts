/**
 * Performs log writes one at a time, in the order in which the core requests them (design rules, "One write at a time").
 * Entries that arrive during a write are batched into the next write.
 */

import { isOutOfResources, type Clock } from '../../base/host/types.ts';
import { assert } from '../../base/lib/assert.ts';
import type { DurationObserver } from '../../base/lib/observer.ts';
import type { Log, ReceivedSnapshot } from '../log/index.ts';
import type { RaftEntry, LogIndex } from '../raft/index.ts';

export interface LogWriterEvents {
  /** Called when all entries up to `last` are durable. The next write has already begun. */
  stored(entries: readonly RaftEntry[], last: LogIndex): void;
  truncated(): void;
  /** Called when the snapshot is installed and the log continues after it. */
  installed(received: ReceivedSnapshot): void;
  /** Called when entries could not be written. None of them is in the log, and the queue is empty. */
  appendFailed(error: unknown): void;
  /** Called with an error that leaves the disk in an unknown state. */
  failed(error: unknown): void;
}

interface AppendJob {
  readonly kind: 'append';
  readonly entries: RaftEntry[];
  last: LogIndex;
}

type WriteJob =
  | AppendJob
  | { readonly kind: 'truncate'; readonly firstIndex: LogIndex }
  | { readonly kind: 'install'; readonly received: ReceivedSnapshot };

export class LogWriter {
  readonly #log: Log;
  readonly #events: LogWriterEvents;
  #queue: WriteJob[] = [];
  #runningKind: WriteJob['kind'] | undefined = undefined;
  #onIdle: (() => void) | undefined = undefined;
  /** Settles when the snapshot in progress is written. Until then, truncations and snapshot installs must wait. */
  pendingSnapshot: Promise<void> | undefined = undefined;
  /** Called before each write. Returns true if this thread may block on the disk, because no client or member needs it. */
  readonly #mayBlock: () => boolean;

  /** Waits before another attempt. Resolves with false if the node is being stopped. */
  readonly #waitBeforeRetry: () => Promise<boolean>;

  readonly #timing: { readonly clock: Clock; readonly observer: DurationObserver | undefined } | undefined;

  constructor(
    log: Log,
    events: LogWriterEvents,
    mayBlock: () => boolean,
    waitBeforeRetry: () => Promise<boolean>,
    timing?: { readonly clock: Clock; readonly observer: DurationObserver | undefined },
  ) {
    this.#timing = timing;
    this.#log = log;
    this.#events = events;
    this.#mayBlock = mayBlock;
    this.#waitBeforeRetry = waitBeforeRetry;
  }

  get isBusy(): boolean {
    return this.#runningKind !== undefined;
  }

  /** Whether a snapshot may be taken now: all running and queued writes are appends. */
  get allowsSnapshot(): boolean {
    return (this.#runningKind ?? 'append') === 'append' && this.#queue.every(({ kind }) => kind === 'append');
  }

  append(entries: readonly RaftEntry[], last: LogIndex): void {
    const newest = this.#queue.at(-1);
    if (newest?.kind === 'append') {
      assert(newest.last + entries.length === last, 'a batch has consecutive entries');
      for (const entry of entries) newest.entries.push(entry);
      newest.last = last;
    } else {
      this.#queue.push({ kind: 'append', entries: [...entries], last });
    }
    this.#startNext();
  }

  truncate(firstIndex: LogIndex): void {
    this.#queue.push({ kind: 'truncate', firstIndex });
    this.#startNext();
  }

  install(received: ReceivedSnapshot): void {
    this.#queue.push({ kind: 'install', received });
    this.#startNext();
  }

  /** Resolves when nothing is being written. */
  async idle(): Promise<void> {
    if (this.isBusy) await new Promise<void>(resolve => (this.#onIdle = resolve));
  }

  #startNext(): void {
    if (this.isBusy) return;
    const work = this.#queue.shift();
    if (work === undefined) {
      this.#onIdle?.();
      return;
    }
    this.#runningKind = work.kind;
    const startMs = this.#timing?.clock.monotonicMs() ?? 0;
    const written = work.kind === 'append' ? this.#append(work) : this.#truncateOrInstall(work);
    written.then(
      () => {
        this.#runningKind = undefined;
        if (work.kind === 'append') this.#timing?.observer?.logWritten(this.#timing.clock.monotonicMs() - startMs);
        // Start the next write before answering clients, to keep the disk busy.
        this.#startNext();
        this.#reportDone(work);
      },
      (error: unknown) => this.#reportFailure(work, error),
    );
  }

  #append({ entries }: AppendJob): Promise<void> {
    try {
      return this.#log.append(entries, this.#mayBlock);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async #truncateOrInstall(work: Exclude<WriteJob, AppendJob>): Promise<void> {
    await this.pendingSnapshot;
    return work.kind === 'truncate' ? this.#truncate(work.firstIndex) : this.#log.installSnapshot(work.received);
  }

  /** Truncates the log, retrying while the disk is full or too many files are open. No client waits for these uncommitted entries. */
  async #truncate(firstIndex: LogIndex): Promise<void> {
    let attempt = (): Promise<void> => this.#log.truncate(firstIndex);
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        if (!isOutOfResources(error) || !(await this.#waitBeforeRetry())) throw error;
        attempt = () => this.#log.recover();
      }
    }
  }

  #reportDone(work: WriteJob): void {
    switch (work.kind) {
      case 'append':
        return this.#events.stored(work.entries, work.last);
      case 'truncate':
        return this.#events.truncated();
      case 'install':
        return this.#events.installed(work.received);
    }
  }

  #reportFailure(work: WriteJob, error: unknown): void {
    const waiting = this.#queue;
    this.#queue = [];
    this.#runningKind = undefined;
    this.#onIdle?.();
    if (work.kind === 'append' && waiting.every(({ kind }) => kind === 'append')) this.#events.appendFailed(error);
    else this.#events.failed(error);
  }
}
