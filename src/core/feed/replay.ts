/** Replays the commits after a position from the archive, for a listener whose version this node has not retained. */

import { formatPosition, type FeedPosition } from '../../protocol/feed-position.ts';
import { Queue } from '../../base/lib/queue.ts';
import type { HistoryLimit } from '../engine/index.ts';
import { emptyEvent, type FeedEvent } from './events.ts';
import type { FeedPart } from './parts.ts';
import type { TableFilter } from './table-filter.ts';

/** Asks for the next events of a change feed that is replayed from the archive. */
export interface FeedReplayTask {
  readonly database: string;
  readonly kind: 'feed';
  /** Tasks with the same id belong to the same replay. */
  readonly id: number;
  readonly tables: readonly string[] | undefined;
  /** `after`, `inside` and `term` make up the listener's position (`feed-position.ts`). */
  readonly after: number;
  readonly inside: { readonly to: number; readonly parts: number } | undefined;
  readonly term: number | undefined;
  readonly last: number;
  readonly historyLimit: HistoryLimit | undefined;
}

/** A node runs at most this many replays at once. Further listeners wait. */
export const MAX_REPLAYS = 4;

export interface ArchivedPart extends FeedPart {
  readonly entry: number;
  readonly term: number;
  readonly number: number;
}

export interface ReplayEnd {
  readonly entry: number;
  readonly term: number | undefined;
}

export interface ReplayBatch {
  readonly parts: readonly ArchivedPart[];
  /** Set in the last batch: the entry up to which the replay is complete. */
  readonly end?: ReplayEnd;
}

/** Returns the next parts of a replay. Rejects if the archive does not have them. */
export type ReadArchive = (task: FeedReplayTask) => Promise<ReplayBatch>;

export class ArchiveReplay {
  readonly #read: ReadArchive;
  readonly #filter: TableFilter;
  readonly #clusterId: string | undefined;
  readonly #wake: () => void;
  /** The request for the next part. It always holds the full position, so the archive reader can restart at any time. */
  #task: FeedReplayTask;
  readonly #events = new Queue<FeedEvent>();
  #state: 'new' | 'reading' | 'idle' | 'done' | 'failed' = 'new';

  /** `wake` is called when a read from the archive ends, so that the caller can call `next` again. */
  constructor(
    read: ReadArchive,
    task: Pick<FeedReplayTask, 'id' | 'database' | 'tables' | 'last' | 'historyLimit'>,
    listener: { readonly after: FeedPosition; readonly filter: TableFilter; readonly clusterId: string | undefined },
    wake: () => void,
  ) {
    const { index, inside, term } = listener.after;
    this.#read = read;
    this.#filter = listener.filter;
    this.#clusterId = listener.clusterId;
    this.#wake = wake;
    this.#task = { ...task, kind: 'feed', after: index, inside, term };
  }

  /** Returns the next event, or the reason why there is none. Events without changes only advance the position. */
  next(): FeedEvent | 'reading' | 'done' | 'failed' {
    const event = this.#events.shift();
    if (event !== undefined) return event;
    const state = this.#state;
    if (state !== 'new' && state !== 'idle') return state;
    this.#state = 'reading';
    void this.#read(this.#task)
      .then(
        batch => this.#enqueueBatch(batch),
        () => (this.#state = 'failed'),
      )
      .finally(this.#wake);
    return 'reading';
  }

  #enqueueBatch({ parts, end }: ReplayBatch): void {
    for (const { entry, term, number, tables, schema, isLast } of parts) {
      const inside = isLast ? undefined : { isInitial: false, to: entry, parts: number + 1, filter: this.#filter.hash };
      const after = isLast ? entry : entry - 1;
      this.#task = { ...this.#task, after, inside, term: undefined };
      const event = emptyEvent(formatPosition(this.#clusterId, after, inside, term), false);
      this.#events.push({ ...event, partial: !isLast, schema: schema.map(({ name }) => name), tables });
    }
    if (end !== undefined)
      this.#events.push(emptyEvent(formatPosition(this.#clusterId, end.entry, undefined, end.term), false));
    this.#state = end === undefined ? 'idle' : 'done';
  }
}
