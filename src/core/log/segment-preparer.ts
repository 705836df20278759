/** Creates the next segment in advance, so that appends need not wait for it (design rules, "Segments"). */

import { messageOf } from '../../base/lib/errors.ts';
import type { LogIndex } from '../raft/index.ts';
import { formatFileName } from '../disk-format/index.ts';
import type { Files, Logger } from '../../base/host/types.ts';
import { removeIfExists } from '../../base/host/index.ts';
import type { ReserveFile } from './reserve-file.ts';
import { SegmentWriter } from './segment-writer.ts';

export interface SegmentPreparerOptions {
  readonly files: Files;
  readonly directory: string;
  readonly logger: Logger;
  readonly reserve: ReserveFile;
  readonly segmentSize: number;
  /** Returns the index of the next entry of the log. */
  readonly nextIndex: () => LogIndex;
}

/**
 * An open segment does not record its indexes, so the number in its name encodes the next log index at its creation: that
 * index times `COUNTER_RANGE`, plus a counter. This lets startup detect that the previous segment is lost. C dqlite numbers
 * its segments from 1, so its numbers carry no such information.
 */
const COUNTER_RANGE = 1000;

/** Returns the lowest index that the first entry of an open segment with this number can have. */
export function lowestFirstIndex(number: number): LogIndex {
  return Math.floor(number / COUNTER_RANGE);
}

export class SegmentPreparer {
  readonly #options: SegmentPreparerOptions;
  #prepared: Promise<SegmentWriter> | undefined = undefined;
  #counter = 0;
  #preparedName: string | undefined = undefined;
  #isTaking = false;

  constructor(options: SegmentPreparerOptions) {
    this.#options = options;
  }

  /** Starts to create the next segment. With `isAhead`, also zero-fills it in the background until `take` is called. */
  prepare(isAhead = false): void {
    if (this.#prepared !== undefined) return;
    this.#counter = (this.#counter + 1) % COUNTER_RANGE;
    const counter = this.#options.nextIndex() * COUNTER_RANGE + this.#counter;
    const name = formatFileName({ kind: 'open', counter });
    const prepared = this.#create(name, isAhead);
    this.#prepared = prepared;
    this.#preparedName = name;
    // If this fails, the append that needs the segment reports the error.
    prepared.catch(() => {
      if (this.#prepared === prepared) this.#prepared = undefined;
    });
  }

  async #create(name: string, isAhead: boolean): Promise<SegmentWriter> {
    const { files, directory, logger, reserve, segmentSize } = this.#options;
    const path = files.join(directory, name);
    const file = await files.open(path, { mode: 'create', durable: true });
    try {
      const writer = await SegmentWriter.create(name, file, reserve, segmentSize);
      await files.syncDirectory(directory);
      if (isAhead) writer.preallocate();
      return writer;
    } catch (error) {
      try {
        await file.close();
        await removeIfExists(files, path);
      } catch (second) {
        logger.warn({ file: name, error: messageOf(second) }, 'an unfinished log segment could not be removed');
      }
      throw error;
    }
  }

  /** Returns the segment, ready for entries. Creates it if `prepare` was not called. */
  async take(): Promise<SegmentWriter> {
    this.prepare();
    this.#isTaking = true;
    try {
      const writer = await this.#prepared!;
      if (await writer.isInPlace()) {
        this.#prepared = undefined;
        await writer.begin();
        return writer;
      }
    } finally {
      this.#isTaking = false;
    }
    await this.discard();
    return this.take();
  }

  /** Removes the prepared segment if it is in `names`. Skipped during `take`, which checks the file itself. */
  async discardIfListed(names: readonly string[]): Promise<void> {
    if (!this.#isTaking && names.some(name => name === this.#preparedName)) await this.discard();
  }

  /** Removes the segment, if one was prepared. */
  async discard(): Promise<void> {
    const { files, directory, logger } = this.#options;
    const prepared = this.#prepared;
    if (prepared === undefined) return;
    this.#prepared = undefined;
    try {
      const writer = await prepared;
      await writer.begin();
      await writer.abandon();
      await removeIfExists(files, files.join(directory, writer.name));
      await files.syncDirectory(directory);
    } catch (error) {
      logger.warn({ error: messageOf(error) }, 'a preallocated log segment could not be removed');
    }
  }
}
