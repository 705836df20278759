/** The node's handle to a worker thread that runs long reads. */

import type { Clock, Threads } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import type { FromReadRunner, SpillOptions, ToReadRunner } from './read-messages.ts';
import { main } from './read-program.ts';
import type { RemoteRead } from './remote-read.ts';
import { RunnerThread } from './runner-thread.ts';
import { timeLimitOf } from './time-limit.ts';

const PROGRAM = {
  module: new URL('./read-program.js', import.meta.url).href,
  main,
  isBackground: true,
  hasSmallHeap: true,
};

/** What a runner needs from `ReadRunners`. */
export interface ReadRunnerOwner {
  readonly clock: Clock;
  readonly options: EngineOptions;
  readonly spill: SpillOptions | undefined;
  /** Called when the runner has replied and can take more work. */
  runnerFree(): void;
  /** Called when the runner has exited. `error` is undefined if it was stopped. */
  runnerEnded(runner: ReadRunner, error: Error | undefined): void;
}

export class ReadRunner extends RunnerThread<ToReadRunner, FromReadRunner> {
  readonly #owner: ReadRunnerOwner;
  /** The results whose statements are open on this runner. */
  readonly results: Set<RemoteRead> = new Set();
  /** The result that the runner is working on. */
  running: RemoteRead | undefined = undefined;
  /** The result that each unanswered message refers to, in order. */
  readonly #asked = new Queue<RemoteRead>();

  constructor(threads: Threads, owner: ReadRunnerOwner) {
    super(threads, PROGRAM, owner.clock);
    this.#owner = owner;
    const { sqlite, maxRowBytes } = owner.options;
    const limits = { ...sqlite, heapBytes: sqlite.heapBytes / 2, tempBytes: sqlite.tempBytes / 2 };
    this.post({ kind: 'begin', limits, spill: owner.spill, maxRowBytes, control: this.control });
  }

  /** Produces the next chunk of a result. */
  run(result: RemoteRead): void {
    assert(this.running === undefined, 'a runner computes for one result at a time');
    this.running = result;
    const { number, job, rows, computedMs } = result;
    const limitMs = timeLimitOf(job.sql, this.#owner.options.maxStatementMs);
    // 0 means no limit.
    const maxMs = limitMs === 0 ? 0 : Math.max(1, limitMs - computedMs);
    const isNew = !this.results.has(result);
    const start = isNew ? { ...job, version: result.version.shared(), skippedRows: rows } : undefined;
    this.results.add(result);
    this.#asked.push(result);
    result.meter?.runnerStarted();
    this.post({ kind: 'run', job: number, maxMs, start });
    this.watch(number, maxMs === 0 ? Infinity : maxMs);
  }

  /** Closes the statement of a result, and stops it if it runs. */
  drop(result: RemoteRead): void {
    this.#asked.push(result);
    this.post({ kind: 'drop', job: result.number });
    if (this.running === result) this.interrupt(result.number);
  }

  protected ended(error: Error | undefined): void {
    this.#owner.runnerEnded(this, error);
  }

  protected received(message: FromReadRunner): void {
    const result = this.#asked.shift();
    assert(result !== undefined, 'a runner answers what it was asked');
    if (message.kind !== 'dropped') {
      this.running = undefined;
      this.unwatch();
      result.meter?.runnerReplied(message.work);
    }
    switch (message.kind) {
      case 'piece':
        result.rows = message.rows;
        result.computedMs += message.computedMs;
        result.isRepeatable = message.isRepeatable;
        result.dependencies = message.dependencies;
        if (message.isLast) this.#forget(result);
        result.received(message.bytes, message.isLast);
        break;
      case 'failed':
        this.#forget(result);
        result.failed(new SqlError(message.code, message.message, message.offset));
        break;
      case 'dropped':
        this.#forget(result);
        break;
    }
    this.#owner.runnerFree();
  }

  /** Releases the version of a result, because the runner no longer reads its pages. */
  #forget(result: RemoteRead): void {
    this.results.delete(result);
    result.version.release();
  }
}
