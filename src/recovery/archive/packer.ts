/** Runs the archive's `PackerJobs` in order on a worker thread, which starts with the first job. */

import { findLargeBuffers, Rpc } from '../../base/host/index.ts';
import type { Thread, ThreadProgram, Threads } from '../../base/host/types.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { inThreadRunner, type RunJob, type PackerJobs } from './jobs.ts';
import { main } from './pack-program.ts';

const PROGRAM = {
  module: new URL('./pack-program.js', import.meta.url).href,
  main,
  hasSmallHeap: true,
};

export class PackerThread {
  readonly #threads: Threads;
  readonly #program: ThreadProgram;
  readonly #rpc = new Rpc<PackerJobs>({ post: (...message) => this.#start().post(...message) }, findLargeBuffers);
  readonly #runLocally = inThreadRunner();
  #thread: Thread | undefined = undefined;
  #isWarmedUp = false;
  #isClosed = false;

  /** A background thread has a low priority, so no request may wait for it. */
  constructor(threads: Threads, { isBackground }: { readonly isBackground: boolean }) {
    this.#threads = threads;
    this.#program = { ...PROGRAM, isBackground };
  }

  readonly run: RunJob = (name, ...parameters) =>
    this.#rpc.call(name, ...(parameters as never)).catch((error: unknown) => {
      // Report other errors, such as a failed allocation, as IO, because they do not mean that the object is damaged.
      throw error instanceof DqliteError ? error : new DqliteError('IO', messageOf(error));
    }) as never;

  /** Like `run`, for stateless jobs only. Small jobs run on the calling thread, so they do not wait for the worker. */
  readonly runInlineIfSmall: RunJob = (name, ...parameters) =>
    (findLargeBuffers(parameters).length === 0 ? this.#runLocally : this.run)(name, ...parameters);

  /** Tries once to start the thread ahead of its first job. */
  warmUp(): void {
    if (this.#isWarmedUp) return;
    this.#isWarmedUp = true;
    try {
      this.#start();
    } catch {
      // Small jobs need no thread, and the others report the error.
    }
  }

  /** Returns the thread, and starts it if it is not running. Throws DqliteError CLOSED after `close`. */
  #start(): Thread {
    if (this.#isClosed) throw workerExitedError('it was stopped');
    return (this.#thread ??= this.#threads.start(this.#program, {
      received: this.#rpc.receive,
      ended: error => {
        this.#thread = undefined;
        this.#rpc.rejectAll(workerExitedError(error === undefined ? 'it was stopped' : messageOf(error)));
      },
    }));
  }

  /** Terminates the thread to free its memory. Pending and future jobs are rejected. */
  close(): void {
    this.#isClosed = true;
    this.#thread?.stop();
  }
}

function workerExitedError(reason: string): DqliteError {
  return new DqliteError('CLOSED', `the archive's worker thread exited: ${reason}`);
}
