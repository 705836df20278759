/** Runs the archive's `Jobs` in order on a background thread, which starts with the first job. */

import { largeBuffers } from '../../base/host/index.ts';
import type { Thread, Threads } from '../../base/host/types.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { localRunner, type RunJob } from './jobs.ts';
import { main, type FromPacker, type ToPacker } from './pack-program.ts';

const PROGRAM = {
  module: new URL('./pack-program.js', import.meta.url).href,
  main,
  isBackground: true,
  hasSmallHeap: true,
};

interface Waiting {
  resolve(result: unknown): void;
  reject(error: Error): void;
}

export class Packer {
  readonly #threads: Threads;
  readonly #waiting = new Map<number, Waiting>();
  readonly #local = localRunner();
  #thread: Thread | undefined = undefined;
  #count = 0;
  #isClosed = false;

  constructor(threads: Threads) {
    this.#threads = threads;
  }

  readonly run: RunJob = (name, ...parameters) =>
    new Promise((resolve, reject) => {
      const id = this.#count++;
      this.start().post({ id, name, parameters } satisfies ToPacker, largeBuffers(parameters));
      this.#waiting.set(id, { resolve, reject });
    });

  /**
   * Runs a small job on the calling thread, because on a saturated machine the background thread can wait a second for
   * CPU time. Use it only for stateless jobs.
   */
  readonly runPromptly: RunJob = (name, ...parameters) =>
    (largeBuffers(parameters).length === 0 ? this.#local : this.run)(name, ...parameters);

  /** Throws DqliteError CLOSED after `close`. */
  start(): Thread {
    if (this.#isClosed) throw ended('it was stopped');
    return (this.#thread ??= this.#threads.start(PROGRAM, {
      received: message => this.#received(message as FromPacker),
      ended: error => this.#ended(error),
    }));
  }

  /** Terminates the thread to free its memory. Pending and future jobs are rejected. */
  close(): void {
    this.#isClosed = true;
    this.#thread?.stop();
  }

  #received({ id, result, error }: FromPacker): void {
    const waiting = this.#waiting.get(id);
    this.#waiting.delete(id);
    if (error === undefined) waiting?.resolve(result);
    else waiting?.reject(new DqliteError(error.code, error.message, { hint: error.hint }));
  }

  #ended(error: Error | undefined): void {
    this.#thread = undefined;
    const waiting = [...this.#waiting.values()];
    this.#waiting.clear();
    for (const { reject } of waiting) reject(ended(error === undefined ? 'it was stopped' : messageOf(error)));
  }
}

function ended(reason: string): DqliteError {
  return new DqliteError('CLOSED', `the archive's worker thread exited: ${reason}`);
}
