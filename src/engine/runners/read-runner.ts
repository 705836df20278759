/** One runner, as the node sees it: what it was asked for, and the watchdog that ends it if it does not react. */

import type { Clock, Thread, Threads } from '../../host/types.ts';
import { assert } from '../../lib/assert.ts';
import { SQLITE_ERROR } from '../../lib/sqlite-codes.ts';
import { Queue } from '../../lib/queue.ts';
import { SqliteError } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import type { FromReadRunner, ToReadRunner } from './read-messages.ts';
import { main } from './read-program.ts';
import type { RemoteRead } from './remote-read.ts';
import { timeLimitOf } from './time-limit.ts';
import { didNotStop, newControl, Watchdog } from './watchdog.ts';

const PROGRAM = { module: new URL('./read-program.js', import.meta.url).href, main, isBackground: true };

/** What a runner needs from `ReadRunners`. */
export interface ReadRunnerOwner {
  readonly clock: Clock;
  readonly options: EngineOptions;
  /** The runner has answered, and has time for more. */
  runnerFree(runner: ReadRunner): void;
  /** The runner has ended. `error`: why, if `stop` was not called. */
  runnerEnded(runner: ReadRunner, error: Error | undefined): void;
}

export class ReadRunner {
  readonly #owner: ReadRunnerOwner;
  readonly #thread: Thread;
  /** The results that have their statement open here. */
  readonly results: Set<RemoteRead> = new Set();
  /** The result that the runner computes for. */
  running: RemoteRead | undefined = undefined;
  /** The results of the messages that the runner has not answered yet, in order. */
  readonly #asked = new Queue<RemoteRead>();
  readonly #control = newControl();
  readonly #watchdog: Watchdog;
  /** Whether the runner has ever answered. */
  hasAnswered = false;
  /** Why `running` fails if the runner ends now. */
  #cause: SqliteError | undefined = undefined;

  constructor(threads: Threads, owner: ReadRunnerOwner) {
    this.#owner = owner;
    this.#thread = threads.start(PROGRAM, {
      received: message => this.#received(message as FromReadRunner),
      ended: error => {
        this.#watchdog.cancel();
        owner.runnerEnded(this, error);
      },
    });
    this.#watchdog = new Watchdog(owner.clock, this.#thread, this.#control, () => {
      this.#cause = didNotStop();
      this.stop();
    });
    const { sqlite, maxRowBytes } = owner.options;
    const limits = { ...sqlite, heapBytes: sqlite.heapBytes / 2, tempBytes: sqlite.tempBytes / 2 };
    this.#post({ kind: 'begin', limits, maxRowBytes, control: this.#control });
  }

  /** Produces the next piece of a result. */
  run(result: RemoteRead): void {
    assert(this.running === undefined, 'a runner computes for one result at a time');
    this.running = result;
    const { number, job, rows, computedMs } = result;
    const limitMs = timeLimitOf(job.sql, this.#owner.options.maxStatementMs);
    // 0 means no limit.
    const maxMs = limitMs === 0 ? 0 : Math.max(1, limitMs - computedMs);
    const isNew = !this.results.has(result);
    const start = isNew ? { ...job, ...result.version.shared(), skippedRows: rows } : undefined;
    this.results.add(result);
    this.#asked.push(result);
    this.#post({ kind: 'run', job: number, maxMs, start });
    this.#watchdog.watch(number, maxMs === 0 ? Infinity : maxMs);
  }

  /** Closes the statement of a result, and stops it if it runs. */
  drop(result: RemoteRead): void {
    this.#asked.push(result);
    this.#post({ kind: 'drop', job: result.number });
    if (this.running !== result) return;
    this.#watchdog.stop(result.number);
  }

  stop(): void {
    this.#thread.stop();
  }

  /** Returns the error for the result that the runner was computing when it ended. */
  failure(error: Error | undefined): SqliteError {
    const reason = error === undefined ? 'it was stopped' : error.message;
    return this.#cause ?? new SqliteError(SQLITE_ERROR, `the worker thread running the statement exited: ${reason}`);
  }

  #post(message: ToReadRunner): void {
    this.#thread.post(message);
  }

  #received(message: FromReadRunner): void {
    this.hasAnswered = true;
    if (message.kind === 'broken') {
      this.#cause = new SqliteError(SQLITE_ERROR, message.message);
      this.stop();
      return;
    }
    const result = this.#asked.shift();
    assert(result !== undefined, 'a runner answers what it was asked');
    if (message.kind !== 'dropped') {
      this.running = undefined;
      this.#watchdog.cancel();
    }
    switch (message.kind) {
      case 'piece':
        result.rows = message.rows;
        result.computedMs += message.computedMs;
        result.isRepeatable = message.isRepeatable;
        if (message.isLast) this.#forget(result);
        result.received(message.bytes, message.isLast);
        break;
      case 'failed':
        this.#forget(result);
        result.failed(new SqliteError(message.code, message.message, message.offset));
        break;
      case 'dropped':
        this.#forget(result);
        break;
    }
    this.#owner.runnerFree(this);
  }

  /** Releases the version of a result, because the runner does not read its pages any more. */
  #forget(result: RemoteRead): void {
    this.results.delete(result);
    result.version.release();
  }
}
