/** The archive of one cluster, opened for reading: resolves restore points across its timelines. */

import type { Clock, Objects } from '../../host/types.ts';
import type { Index } from '../../raft/index.ts';
import { localRunner } from '../jobs.ts';
import { readKeys } from '../keys.ts';
import { ArchivedLog } from './archived-log.ts';
import { changesBetween, type Change } from './changes.ts';
import { entryAt } from './moments.ts';
import { ArchiveReader } from './reader.ts';
import { spansOf, type Span } from './spans.ts';
import { readTimelines, type Timeline } from './timeline.ts';

/** The number of an entry, or a time. Undefined: the newest entry. */
export type Moment = number | Date | undefined;

/** A history that the cluster left when it went back to an older copy of its data. Restore from it by time. */
export interface AbandonedHistory {
  /** When the next history began, as of Date.now(). */
  readonly untilMs: number;
  readonly spans: readonly Span[];
}

export interface RestorePoint {
  readonly timeline: Timeline;
  readonly lastIndex: Index;
}

/** With 100 ms for each request, this reads the chunks that await merging in about a second. */
const PARALLEL_REQUESTS = 64;

/** Methods reject with DqliteError. They decode on the calling thread. */
export class Archive {
  readonly cluster: string;
  readonly reader: ArchiveReader;
  readonly #timelines: readonly Timeline[];

  private constructor(cluster: string, reader: ArchiveReader, timelines: readonly Timeline[]) {
    this.cluster = cluster;
    this.reader = reader;
    this.#timelines = timelines;
  }

  /** `secrets`: see `archiveSecrets`. */
  static async open(objects: Objects, cluster: string, secrets: readonly Uint8Array[], clock: Clock): Promise<Archive> {
    const [keys, timelines] = await Promise.all([readKeys(objects, cluster, secrets), readTimelines(objects, cluster)]);
    const options = { objects, clock, keys: [...keys.values()], run: localRunner(), parallel: PARALLEL_REQUESTS };
    return new Archive(cluster, new ArchiveReader(options), timelines);
  }

  async logAt(moment: Moment): Promise<ArchivedLog> {
    const timeline = this.#timelineOf(moment);
    const entry = moment instanceof Date ? await entryAt(this.reader, timeline, moment.getTime()) : moment;
    return ArchivedLog.open(this.reader, timeline, entry);
  }

  /** Yields the changes of a database up to a restore point, the newest first. */
  async *changesUpTo(moment: Moment, database: string): AsyncGenerator<Change> {
    const { timeline, lastIndex } = await this.logAt(moment);
    yield* changesBetween(this.reader, timeline, 0, lastIndex, database);
  }

  /** Yields the changes of a database that were committed after a restore point, the newest first. */
  async *changesAfter(point: RestorePoint, database: string): AsyncGenerator<Change> {
    for (const timeline of this.#timelines.slice(point.timeline.number).toReversed()) {
      const isLater = timeline !== point.timeline;
      const last = (await timeline.head())?.last ?? 0;
      for await (const change of changesBetween(this.reader, timeline, isLater ? 0 : point.lastIndex, last, database)) {
        // A timeline begins with a copy of older entries.
        if (isLater && change.timeMs <= timeline.start.beganMs) break;
        yield change;
      }
    }
  }

  async spans(): Promise<{ spans: Span[]; abandoned: AbandonedHistory[] }> {
    const abandoned: AbandonedHistory[] = [];
    for (const [number, next] of this.#timelines.slice(1).entries()) {
      const spans = await spansOf(this.#timelines[number]!);
      if (spans.length > 0) abandoned.push({ untilMs: next.start.beganMs, spans });
    }
    return { spans: await spansOf(this.#timelines.at(-1)!), abandoned };
  }

  /** An entry number refers to the current history. A time refers to the history that was current at that time. */
  #timelineOf(moment: Moment): Timeline {
    const includes = ({ start }: Timeline): boolean =>
      moment instanceof Date ? start.beganMs <= moment.getTime() : start.firstEntry <= (moment ?? Infinity);
    return this.#timelines.findLast(includes)!;
  }
}
