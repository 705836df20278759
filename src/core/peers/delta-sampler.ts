/**
 * Decides whether page deltas are worthwhile on a connection. Deltas cost CPU time at both ends, and save little if writes are
 * spread over more pages than the table of base pages holds.
 */

/** The bytes of entry data in one sample, after which the savings are evaluated. Equals the size of all base pages. */
const SAMPLE_BYTES = 4 * 1024 * 1024;
/** Deltas are worthwhile if they reduce the data to at most this fraction. */
const MAX_SIZE_RATIO = 0.75;
/** If deltas are not worthwhile, this much entry data is sent in full before the next sample. */
const BYTES_BETWEEN_SAMPLES = 32 * SAMPLE_BYTES;

export class DeltaSampler {
  #fullBytes = 0;
  #sentBytes = 0;
  #bytesUntilSample = 0;

  /** Returns whether to send a message with this much entry data as deltas. If so, the caller must call `recordSent`. */
  shouldEncode(fullBytes: number): boolean {
    if (this.#bytesUntilSample <= 0) return true;
    this.#bytesUntilSample -= fullBytes;
    return false;
  }

  recordSent(fullBytes: number, sentBytes: number): void {
    this.#fullBytes += fullBytes;
    this.#sentBytes += sentBytes;
    if (this.#fullBytes < SAMPLE_BYTES) return;
    if (this.#sentBytes > MAX_SIZE_RATIO * this.#fullBytes) this.#bytesUntilSample = BYTES_BETWEEN_SAMPLES;
    this.#fullBytes = this.#sentBytes = 0;
  }
}
