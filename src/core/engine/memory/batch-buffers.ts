/**
 * The buffers in which read runners send several chunks at once (design rules, "Large results"). They are reused, because
 * collecting a new buffer for each chunk costs the main thread more than sending it.
 */

import { assert } from '../../../base/lib/assert.ts';
import type { UnreadResponses } from './unread.ts';

export const BATCH_BUFFER_BYTES: number = 576 * 1024;
/** All buffers together may take this fraction of `maxUnreadBytes`. They do not count toward it, so they cause no rejection. */
const BUDGET_FRACTION = 1 / 16;

type UnreadBudget = Pick<UnreadResponses, 'bytes' | 'limitBytes'>;

/** Identifies one use of a buffer. The buffer itself cannot, because each transfer between threads creates a new object. */
export interface BufferLoan {
  /** Detached once it is sent to a runner. */
  readonly buffer: ArrayBuffer;
}

export class BatchBuffers {
  readonly #unread: UnreadBudget;
  readonly #spare: ArrayBuffer[] = [];
  readonly #loans = new Set<BufferLoan>();

  constructor(unread: UnreadBudget) {
    this.#unread = unread;
  }

  /** The number of buffers that runners or results hold. */
  get inUse(): number {
    return this.#loans.size;
  }

  /** Returns undefined if memory is short. Otherwise the caller must call `release`. */
  take(): BufferLoan | undefined {
    const { bytes, limitBytes } = this.#unread;
    const batchBytes = (this.inUse + 1) * BATCH_BUFFER_BYTES;
    if (batchBytes > limitBytes * BUDGET_FRACTION || bytes > limitBytes / 2) return undefined;
    const loan = { buffer: this.#spare.pop() ?? new ArrayBuffer(BATCH_BUFFER_BYTES) };
    this.#loans.add(loan);
    return loan;
  }

  /** `buffer` is the one that came back from the runner, or undefined if it was lost with the thread. */
  release(loan: BufferLoan, buffer: ArrayBuffer | undefined): void {
    assert(this.#loans.has(loan), 'a released buffer is on loan');
    this.#loans.delete(loan);
    if (buffer !== undefined) this.#spare.push(buffer);
  }

  freeSpare(): void {
    this.#spare.length = 0;
  }
}
