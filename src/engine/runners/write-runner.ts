/** One thread for long writes, as the node sees it. It runs one write at a time. */

import type { Clock, Thread, Threads } from '../../host/types.ts';
import { assert } from '../../lib/assert.ts';
import { messageOf } from '../../lib/errors.ts';
import { SQLITE_ERROR } from '../../lib/sqlite-codes.ts';
import { SqliteError, type SqliteLimits } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import { didNotStop, newControl, Watchdog } from './watchdog.ts';
import type { FromWriteRunner, RemoteWrite, ToWriteRunner } from './write-messages.ts';
import { main } from './write-program.ts';

const PROGRAM = { module: new URL('./write-program.js', import.meta.url).href, main, isBackground: true };

export interface WriteRunnerOwner {
  readonly clock: Clock;
  readonly options: EngineOptions;
  /** The limits of the thread's SQLite instance. */
  readonly limits: SqliteLimits;
  /** The temporary files of each thread (`SharedBudget`). */
  readonly tempUsed: Int32Array;
  /** The changed pages of each thread (`PageSlabs.usedByThread`). */
  readonly pagesUsed: Int32Array;
  /** The thread has answered, and has time for more. */
  threadFree(): void;
  threadEnded(thread: WriteRunner, error: Error | undefined): void;
}

export class WriteRunner {
  readonly #owner: WriteRunnerOwner;
  readonly #thread: Thread;
  readonly #control = newControl();
  readonly #watchdog: Watchdog;
  /** Its place in `tempUsed` and `pagesUsed`. */
  readonly place: number;
  running: RemoteWrite | undefined = undefined;
  /** Whether the thread has ever answered. */
  hasAnswered = false;
  /** Why `running` fails if the thread ends now. */
  #cause: SqliteError | undefined = undefined;

  constructor(threads: Threads, owner: WriteRunnerOwner, place: number) {
    this.#owner = owner;
    this.place = place;
    this.#thread = threads.start(PROGRAM, {
      received: message => this.#received(message as FromWriteRunner),
      ended: error => this.#ended(error),
    });
    this.#watchdog = new Watchdog(owner.clock, this.#thread, this.#control, () => this.#end(didNotStop()));
    const { maxSpoolBytes, maxSchemaBytes } = owner.options;
    const { limits, tempUsed, pagesUsed } = owner;
    const options = { limits, maxSpoolBytes, maxSchemaBytes };
    this.#post({ kind: 'begin', ...options, control: this.#control, tempUsed, place, pagesUsed });
  }

  run(write: RemoteWrite): void {
    assert(this.running === undefined, 'a thread runs one write at a time');
    this.running = write;
    const { maxStatementMs } = this.#owner.options;
    this.#post({ kind: 'run', job: write.number, maxMs: maxStatementMs, start: write.start() });
    this.#watchdog.watch(write.number, maxStatementMs === 0 ? Infinity : maxStatementMs);
  }

  /** Makes the running write fail soon. */
  interrupt(): void {
    this.#watchdog.stop(this.running!.number);
  }

  stop(): void {
    this.#thread.stop();
  }

  #post(message: ToWriteRunner): void {
    this.#thread.post(message);
  }

  #end(cause: SqliteError): void {
    this.#cause = cause;
    this.stop();
  }

  #received(message: FromWriteRunner): void {
    this.hasAnswered = true;
    if (message.kind === 'broken') return this.#end(new SqliteError(SQLITE_ERROR, message.message));
    this.#watchdog.cancel();
    const write = this.running!;
    this.running = undefined;
    write.done(message);
    // The node has taken over the pages, and counts them itself.
    Atomics.store(this.#owner.pagesUsed, this.place, 0);
    this.#owner.threadFree();
  }

  #ended(error: Error | undefined): void {
    this.#watchdog.cancel();
    Atomics.store(this.#owner.tempUsed, this.place, 0);
    Atomics.store(this.#owner.pagesUsed, this.place, 0);
    const write = this.running;
    this.running = undefined;
    this.#owner.threadEnded(this, error);
    const reason = error === undefined ? 'it was stopped' : messageOf(error);
    write?.failed(
      this.#cause ?? new SqliteError(SQLITE_ERROR, `the worker thread running the statement exited: ${reason}`),
    );
  }
}
