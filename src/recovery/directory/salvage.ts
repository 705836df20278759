/** Reads a damaged directory: its newest readable snapshot, with zeros for damaged pages, and the log up to the first damage or gap. */

import { parseFileName, type SnapshotSink } from '../../core/disk-format/index.ts';
import type { Clock, Files, Logger } from '../../base/host/types.ts';
import {
  CapturedFiles,
  isLoadedAtStartup,
  readSkippingDamage,
  readRootFile,
  SegmentReader,
  SnapshotStore,
  type DamagedPages,
  type LogContent,
  type SegmentLayout,
  type Snapshot,
} from '../../core/log/index.ts';
import type { RaftEntry, LogIndex } from '../../core/raft/index.ts';
import { surveySegments } from './survey.ts';
import type { SegmentReport, SnapshotReport, DirectorySurvey, SurveyedSegment } from './survey.ts';

export class SalvagedLog implements LogContent {
  readonly snapshot: Snapshot | undefined;
  readonly lastIndex: LogIndex;
  /** The pages that `readSnapshot` has replaced by zeros. */
  damagedPages: readonly DamagedPages[] = [];
  readonly #capturedFiles: CapturedFiles;
  readonly #snapshots: SnapshotStore;
  readonly #reader: SegmentReader;
  readonly #segments: readonly SegmentLayout[];

  private constructor(
    frozenFiles: CapturedFiles,
    directory: string,
    snapshots: SnapshotStore,
    snapshot: Snapshot | undefined,
    segments: readonly SegmentLayout[],
  ) {
    this.#capturedFiles = frozenFiles;
    this.#snapshots = snapshots;
    this.#reader = new SegmentReader(frozenFiles, directory);
    this.#segments = segments;
    this.snapshot = snapshot;
    this.lastIndex = Math.max(snapshot?.index ?? 0, segments.at(-1)?.lastIndex ?? 0);
  }

  /** `survey` must describe the same directory. No node may be using it. */
  static async open(
    { files, clock, logger }: { files: Files; clock: Clock; logger: Logger },
    survey: DirectorySurvey,
  ): Promise<SalvagedLog> {
    const { directory } = survey;
    const frozen = await CapturedFiles.capture(files, directory, isLoadedAtStartup);
    const names = (await frozen.list(directory)).sort();
    const surveyed = await surveySegments(frozen, directory, names, () => {});
    const startingAt = (report: SnapshotReport | undefined): SalvagedLog => {
      const snapshot = report && snapshotOf(report);
      const store = new SnapshotStore(frozen, directory, clock, logger);
      return new SalvagedLog(frozen, directory, store, snapshot, segmentsAfter(snapshot?.index ?? 0, surveyed));
    };
    const intact = startingAt(survey.snapshots.findLast(({ damage }) => damage === undefined));
    const partial = startingAt(survey.snapshots.findLast(({ damagedPages }) => damagedPages !== undefined));
    // Use a snapshot with damaged pages only if it reaches a later entry than the intact snapshot.
    return partial.lastIndex > intact.lastIndex ? partial : intact;
  }

  async readSnapshot(sink: SnapshotSink): Promise<void> {
    const roots = await readRootFile(this.#capturedFiles, this.snapshot!);
    if (roots === undefined) return this.#snapshots.read(this.snapshot!, sink);
    this.damagedPages = await readSkippingDamage(this.#capturedFiles, this.snapshot!, roots, sink);
  }

  readEntries(first: LogIndex, last: LogIndex, maxBytes: number): Promise<RaftEntry[]> {
    const segment = this.#segments.find(({ lastIndex }) => lastIndex >= first)!;
    const wanted: { segment: SegmentLayout; index: LogIndex }[] = [];
    let bytes = 0;
    for (let index = first; index <= Math.min(last, segment.lastIndex); index++) {
      bytes += segment.locate(index).size;
      if (wanted.length > 0 && bytes > maxBytes) break;
      wanted.push({ segment, index });
    }
    return this.#reader.read(wanted);
  }

  bytesAfter(index: LogIndex): number {
    return this.#segments.reduce((sum, segment) => sum + segment.bytesFrom(index + 1), 0);
  }

  async close(): Promise<void> {
    await this.#reader.close();
    await this.#capturedFiles.release();
  }
}

export function isDamagedEnd(end: SegmentReport['end']): boolean {
  return end === 'truncated' || end === 'invalid' || end === 'malformed' || end === 'wrongFormat';
}

/** Returns the segments that continue a snapshot without a gap. */
function segmentsAfter(snapshotIndex: LogIndex, surveyed: readonly SurveyedSegment[]): SegmentLayout[] {
  const segments: SegmentLayout[] = [];
  let next = snapshotIndex + 1;
  for (const { report, index } of surveyed) {
    if (index.isEmpty && report.damage === undefined) continue;
    if (report.firstIndex > next) break;
    if (index.lastIndex >= next) {
      segments.push(index);
      next = index.lastIndex + 1;
    }
    // Entry indexes after damage are unreliable, unless the damage is in a closed segment that the snapshot covers.
    const isCoveredBySnapshot = index.lastIndex < snapshotIndex;
    if ((report.damage !== undefined || isDamagedEnd(report.end)) && !isCoveredBySnapshot) break;
  }
  return segments;
}

function snapshotOf({ file, configuration, configurationIndex }: SnapshotReport): Snapshot | undefined {
  if (configuration === undefined || configurationIndex === undefined) return undefined;
  const name = parseFileName(file);
  if (name?.kind !== 'snapshot') return undefined;
  const { term, index, timestampMs } = name;
  return { term, index, timestampMs, configuration, configurationIndex };
}
