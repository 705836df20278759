/** The node's handle to a worker thread that runs long writes, one at a time. */

import type { Clock, Threads } from '../../../base/host/types.ts';
import { assert } from '../../../base/lib/assert.ts';
import type { SqliteLimits } from '../../sqlite/index.ts';
import type { EngineOptions } from '../options.ts';
import type { SpillOptions } from './read-messages.ts';
import { RunnerThread } from './runner-thread.ts';
import { isAtLeastDefault } from './time-limit.ts';
import type { FromWriteRunner, Guest, RemoteWrite, ToWriteRunner } from './write-messages.ts';
import { main } from './write-program.ts';

const PROGRAM = {
  module: new URL('./write-program.js', import.meta.url).href,
  main,
  isBackground: true,
  hasSmallHeap: true,
};
/** A write that has spilled and taken this long is *large*: starting a new thread costs little in comparison. */
const LARGE_MS = 1000;

export interface WriteRunnerOwner {
  readonly clock: Clock;
  readonly options: EngineOptions;
  readonly spill: SpillOptions | undefined;
  /** The limits of the thread's SQLite instance. */
  readonly limits: SqliteLimits;
  /** The temporary files of each thread (`SharedBudget`). */
  readonly tempUsed: Int32Array;
  /** Called when the thread has replied and can take more work. */
  threadFree(thread: WriteRunner, isLarge: boolean): void;
  threadEnded(thread: WriteRunner, error: Error | undefined): void;
}

export class WriteRunner extends RunnerThread<ToWriteRunner, FromWriteRunner> {
  readonly #owner: WriteRunnerOwner;
  /** This thread's slot in `tempUsed`. */
  readonly #slot: number;
  running: RemoteWrite | undefined = undefined;
  /** The transactions that are open on this thread. */
  readonly guests: Set<Guest> = new Set();

  constructor(threads: Threads, owner: WriteRunnerOwner, slot: number) {
    super(threads, PROGRAM, owner.clock);
    this.#owner = owner;
    this.#slot = slot;
    const { maxSpoolBytes, maxRowBytes, maxSchemaBytes, maxStatementMs, maxStepMs } = owner.options;
    const { limits, spill, tempUsed } = owner;
    const options = { limits, spill, maxSpoolBytes, maxRowBytes, maxSchemaBytes, maxStepMs };
    const exemptsMaintenance = isAtLeastDefault(maxStatementMs);
    this.post({ kind: 'begin', ...options, exemptsMaintenance, control: this.control, tempUsed, slot });
  }

  run(write: RemoteWrite): void {
    assert(this.running === undefined, 'a thread runs one write at a time');
    this.running = write;
    const { number, guest, maxMs = this.#owner.options.maxStatementMs } = write;
    if (guest !== undefined) this.guests.add(guest);
    this.post({ kind: 'run', job: number, maxMs, start: write.start() });
    this.watch(number, maxMs === 0 ? Infinity : maxMs);
  }

  protected received(message: FromWriteRunner): void {
    this.unwatch();
    const write = this.running!;
    this.running = undefined;
    write.done(message);
    const { changed, computedMs } = message;
    this.#owner.threadFree(this, changed !== undefined && 'stored' in changed && computedMs >= LARGE_MS);
  }

  protected ended(error: Error | undefined): void {
    Atomics.store(this.#owner.tempUsed, this.#slot, 0);
    const write = this.running;
    this.running = undefined;
    this.#owner.threadEnded(this, error);
    if (write?.guest === undefined) write?.failed(this.failure(error));
    for (const guest of this.guests) guest.lost(this.failure(error));
  }
}
