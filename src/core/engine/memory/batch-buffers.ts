/**
 * The buffers in which read runners send several chunks at once (design rules, "Large results"). They are reused, because
 * collecting a new buffer for each chunk costs the main thread more than sending it.
 */

import type { UnreadResponses } from './unread.ts';

export const BATCH_BUFFER_BYTES: number = 576 * 1024;
/** All buffers together may take this fraction of `maxUnreadBytes`. They do not count toward it, so they cause no rejection. */
const BUDGET_FRACTION = 1 / 16;

export class BatchBuffers {
  readonly #unread: UnreadResponses;
  readonly #spare: ArrayBuffer[] = [];
  /** The number of buffers that runners or results hold. */
  inUse = 0;

  constructor(unread: UnreadResponses) {
    this.#unread = unread;
  }

  /** Returns undefined if memory is short. Otherwise the caller must call `release`. */
  take(): ArrayBuffer | undefined {
    const { bytes, limitBytes } = this.#unread;
    const batchBytes = (this.inUse + 1) * BATCH_BUFFER_BYTES;
    if (batchBytes > limitBytes * BUDGET_FRACTION || bytes > limitBytes / 2) return undefined;
    this.inUse++;
    return this.#spare.pop() ?? new ArrayBuffer(BATCH_BUFFER_BYTES);
  }

  /** `buffer` is undefined if it was lost with a thread. */
  release(buffer: ArrayBuffer | undefined): void {
    this.inUse--;
    if (buffer !== undefined) this.#spare.push(buffer);
  }

  freeSpare(): void {
    this.#spare.length = 0;
  }
}
