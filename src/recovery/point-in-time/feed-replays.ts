/** Replays change feed events from the archive (`core/feed/replay.ts`). Runs on the thread of `restore-point-program.ts`. */

import { CommitDiffer } from '../index.ts';
import type { Archive } from '../archive/index.ts';
import { MAX_REPLAYS, partsOf, TableFilter } from '../../core/feed/index.ts';
import type { ArchivedPart, ReplayBatch, ReplayEnd, FeedReplayTask } from '../../core/feed/index.ts';
import { realClock } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { PageHints } from '../../core/row-diff/index.ts';
import type { HistoryGuard } from './history-guard.ts';
import { spoolOptionsFor } from './history.ts';
import { locateArchive, type PastOptions } from './locate.ts';

const BATCH_BYTES = 256 * 1024;
const BATCH_PARTS = 200;
/** A slow replay returns a partial batch after this time, so that the node does not consider it stalled. */
const BATCH_MS = 1000;

export class FeedReplays {
  /** The open replays by task ID, least recently used first. An evicted replay is reopened at the position in its next task. */
  readonly #openReplays = new Map<number, AsyncGenerator<ArchivedPart, ReplayEnd>>();

  /** Rejects with DqliteError. */
  async next(options: PastOptions, task: FeedReplayTask, guard: HistoryGuard): Promise<ReplayBatch> {
    if (!this.#openReplays.has(task.id)) await guard.check(task.after);
    const replay = this.#openReplays.get(task.id) ?? replayFeed(options, task);
    this.#openReplays.delete(task.id);
    const parts: ArchivedPart[] = [];
    const endMs = realClock.monotonicMs() + BATCH_MS;
    for (let bytes = 0; bytes < BATCH_BYTES && parts.length < BATCH_PARTS; bytes += parts.at(-1)!.bytes) {
      const { done, value } = await replay.next();
      if (done === true) return { parts, end: value };
      parts.push(value);
      if (realClock.monotonicMs() > endMs) break;
    }
    this.#openReplays.set(task.id, replay);
    for (const [id, oldest] of this.#openReplays) {
      if (this.#openReplays.size <= MAX_REPLAYS) break;
      this.#openReplays.delete(id);
      await oldest.return({ entry: 0, term: undefined });
    }
    return { parts };
  }
}

const cannotReplayError = (reason: string): DqliteError => new DqliteError('CONFIGURATION', reason);

/** Yields the feed events of a task. Returns the entry up to which the replay is complete. */
async function* replayFeed(options: PastOptions, task: FeedReplayTask): AsyncGenerator<ArchivedPart, ReplayEnd> {
  const { database, after, term } = task;
  let { inside } = task;
  const { archive } = await locateArchive({ ...options, at: task.last });
  const end = Math.min(task.last, (await archive.logsAt(undefined)).at(-1)!.lastIndex);
  if (end <= after) throw cannotReplayError(`the archive ends at entry ${end}`);
  if (term !== undefined && term !== ((await termAt(archive, inside?.to ?? after)) ?? term))
    throw cannotReplayError('the position belongs to an earlier timeline');
  const [differ, hints, filter] = [new CommitDiffer(), new PageHints(), TableFilter.of(task.tables)];
  for await (const step of archive.commitsAfter(after, database, spoolOptionsFor(options), end)) {
    const { entry, changed } = step;
    if (inside !== undefined && inside.to !== entry) break;
    const { before, after: now } = await differ.diff(step);
    let number = 0;
    for (const part of partsOf({ before, after: now, changed, filter, hints })) {
      if (part === undefined) await step.fetchMissingPage();
      else if (number++ >= (inside?.parts ?? 0)) yield { ...part, entry, term: step.term, number: number - 1 };
    }
    if (number > (inside?.parts ?? 0)) inside = undefined;
  }
  if (inside !== undefined) throw cannotReplayError('the position is inside a step that the archive cannot reproduce');
  return { entry: end, term: await termAt(archive, end) };
}

async function termAt(archive: Archive, index: number): Promise<number | undefined> {
  const { chain, snapshot, reader } = (await archive.logsAt(index)).at(-1)!;
  const slice = chain.at(-1);
  return slice === undefined ? snapshot?.term : reader.termAt(slice.object, index);
}
