/** Finds the last entry that was committed at or before a given time. */

import { DqliteError } from '../../lib/errors.ts';
import type { Index } from '../../raft/index.ts';
import { missingEntries } from './archived-log.ts';
import { chainOf, type Slice } from './chain.ts';
import type { ArchiveReader } from './reader.ts';
import { extentOf } from './spans.ts';
import type { Timeline } from './timeline.ts';

/** Consecutive entries that were all committed on the same side of the target time. */
interface Stretch {
  readonly first: Index;
  readonly last: Index;
  readonly isBefore: boolean;
}

/**
 * Rejects with DqliteError: DAMAGED if the time falls in a gap; CONFIGURATION if it precedes the archive, or is
 * ambiguous because a clock was set back. The search examines several hundred objects on each side, so it does not
 * detect a clock change outside that window.
 */
export function entryAt(reader: ArchiveReader, timeline: Timeline, timeMs: number): Promise<Index> {
  const time = new Date(timeMs).toISOString();
  return reader.retrying(async () => {
    const isBefore = ({ toMs }: { toMs: number }): boolean => toMs <= timeMs;
    const objects = [...(await timeline.chunks.around(isBefore)), ...(await timeline.merged.around(isBefore))];
    const stretches: Stretch[] = [];
    for (const slice of chainOf(objects, reader.unreadable))
      stretches.push(...(await stretchesOf(reader, slice, timeMs)));
    const crossings = stretches.flatMap((before, i) => {
      const after = stretches[i + 1];
      return before.isBefore && after?.isBefore !== true ? [{ entry: before.last, next: after?.first }] : [];
    });
    if (crossings.length > 1) {
      const entries = crossings.map(({ entry }) => entry);
      const message = `the time ${time} is ambiguous: the clock was set back, so this time occurred ${entries.length} times, after entries ${entries.join(', ')}`;
      throw new DqliteError('CONFIGURATION', message, {
        hint: `choose one of these entries, for example --at ${entries[0]}`,
      });
    }
    const { entry, next } = crossings[0] ?? { entry: undefined, next: stretches[0]?.first };
    if (entry !== undefined && next === entry + 1) return entry;
    // A snapshot may cover a time for which the log has no entries.
    const taken = (await timeline.snapshots.around(name => name.timeMs <= timeMs)).findLast(
      name => name.timeMs <= timeMs,
    );
    const newest = Math.max(entry ?? 0, taken?.index ?? 0);
    if (newest > 0 && (next === undefined || next === newest + 1)) return newest;
    if (entry !== undefined) throw missingEntries(reader.objects.name, entry + 1, next! - 1);
    const extent = await extentOf(timeline);
    const begin =
      extent === undefined ? 'the archive is empty' : `the archive begins at ${new Date(extent.fromMs).toISOString()}`;
    throw new DqliteError('CONFIGURATION', `the archive has no restore point at or before ${time}: ${begin}`);
  });
}

async function stretchesOf(reader: ArchiveReader, { object, first, last }: Slice, timeMs: number): Promise<Stretch[]> {
  if (object.toMs <= timeMs || object.fromMs > timeMs) return [{ first, last, isBefore: object.toMs <= timeMs }];
  const all = await reader.moments(object);
  const turns = all.filter(({ ms }, i) => i === 0 || ms <= timeMs !== all[i - 1]!.ms <= timeMs);
  return turns
    .map(({ index, ms }, i) => ({
      first: Math.max(first, index),
      last: Math.min(last, (turns[i + 1]?.index ?? Infinity) - 1),
      isBefore: ms <= timeMs,
    }))
    .filter(stretch => stretch.first <= stretch.last);
}
