/**
 * Closes segments in the background: cuts off the zeros after the last batch, and renames the file to its first and last index.
 * Segments are closed strictly in order, because an open segment does not record its indexes, and startup numbers its entries
 * from the end of the last closed segment. If a segment cannot be closed, nothing is lost: the next startup reads it as an open
 * segment.
 */

import { formatFileName } from '../disk-format/index.ts';
import { isOutOfResources, ignoreMissingFile, type Files, type Logger } from '../../base/host/types.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { removeIfExists } from '../../base/host/index.ts';
import { replaceFile } from './replace.ts';
import type { SegmentLayout } from './segment-layout.ts';
import type { SegmentWriter } from './segment-writer.ts';

/** The active segment, or a formerly active segment that is not closed yet. */
export interface WrittenSegment {
  readonly writer: SegmentWriter;
  readonly index: SegmentLayout;
}

export interface SegmentCloserOptions {
  readonly files: Files;
  readonly directory: string;
  readonly logger: Logger;
}

export class SegmentCloser {
  readonly #options: SegmentCloserOptions;
  /** Called when an empty segment was removed. */
  readonly #onRemoved: (segment: WrittenSegment) => void;
  /** Segments to close, oldest first. */
  readonly #queue: WrittenSegment[] = [];
  #idle: Promise<void> = Promise.resolve();
  /** Whether closing has failed permanently. Segments then stay open until the next startup. */
  #hasFailedPermanently = false;
  #error: unknown = undefined;

  constructor(options: SegmentCloserOptions, onRemoved: (segment: WrittenSegment) => void) {
    this.#options = options;
    this.#onRemoved = onRemoved;
  }

  /** Resolves when no segment is being closed. Never rejects. */
  get idle(): Promise<void> {
    return this.#idle;
  }

  /** Why closing has failed permanently; undefined if it has not. */
  get permanentFailure(): string | undefined {
    return this.#hasFailedPermanently ? messageOf(this.#error) : undefined;
  }

  /** The oldest segment that is not closed yet. */
  get oldest(): WrittenSegment | undefined {
    return this.#queue[0];
  }

  /** Why the last attempt to close the oldest segment failed; undefined if it did not fail or cannot be retried. */
  get error(): unknown {
    return this.#hasFailedPermanently ? undefined : this.#error;
  }

  /** Queues a segment to be closed, or to be removed if it is empty. */
  add(segment: WrittenSegment): void {
    this.#queue.push(segment);
    this.retry();
  }

  /** Retries closing the queued segments, for example when a full disk may have space again. */
  retry(): void {
    this.#idle = this.#idle.then(() => this.#closeAll());
  }

  /** Closes the file descriptors of the segments that could not be closed. */
  async abandon(): Promise<void> {
    for (const { writer } of this.#queue) await writer.abandon();
  }

  async #closeAll(): Promise<void> {
    for (;;) {
      const oldest = this.#queue[0];
      if (oldest === undefined || this.#hasFailedPermanently) return;
      try {
        await this.#close(oldest);
        this.#error = undefined;
        this.#queue.shift();
      } catch (error) {
        this.#error = error;
        this.#hasFailedPermanently = !isOutOfResources(error) || oldest.writer.syncFailed;
        const fields = { file: oldest.writer.name, error: messageOf(error), triedAgain: !this.#hasFailedPermanently };
        this.#options.logger.error(fields, 'a full segment could not be closed');
        return;
      }
    }
  }

  async #close(segment: WrittenSegment): Promise<void> {
    const { files, directory } = this.#options;
    const { writer, index } = segment;
    if (index.isEmpty) {
      await writer.abandon();
      await removeIfExists(files, files.join(directory, writer.name));
      this.#onRemoved(segment);
    } else {
      await writer.finish();
      const name = formatFileName({ kind: 'closed', first: index.firstIndex, last: index.lastIndex });
      while (index.name !== name) {
        if (!(await writer.isInPlace())) await replaceFile(files, directory, writer.name, copy => writer.copyTo(copy));
        await this.#rename(index, name).catch(ignoreMissingFile);
      }
      await writer.abandon();
    }
    await files.syncDirectory(directory);
  }

  async #rename(index: SegmentLayout, name: string): Promise<void> {
    const { files, directory } = this.#options;
    const renamed = files.rename(files.join(directory, index.name), files.join(directory, name)).then(() => {
      index.name = name;
    });
    index.pendingRename = renamed.catch(() => {});
    await renamed;
  }
}
