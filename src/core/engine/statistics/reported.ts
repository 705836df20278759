/** The statistics of statements that have run in an application's thread, on their way to the leader (design rules, "Lock grants"). */

import { MIB } from '../../../base/lib/bytes.ts';
import type { DurationObserver } from '../../../base/lib/observer.ts';
import { SQLITE_MISUSE } from '../../../base/lib/sqlite-codes.ts';
import { GRANT_LIMITS, PLACEMENTS, type GrantReport, type TransactionPlacement } from '../../../protocol/wire/index.ts';
import { SqlError, type StatementCost } from '../../sqlite/index.ts';
import { keyToBytes } from '../text/sql-text.ts';
import type { StatisticsStore } from './store.ts';

/** The index of the text, the wait for a commit, the changed rows, and the six fields of `StatementCost`. */
const FIELDS_PER_SAMPLE = 9;
const COMMIT_WAIT_FIELD = 1;
/** A client that cannot reach its leader drops further executions. */
const MAX_SAMPLES = 20_000;
const MAX_TEXT_BYTES = MIB;
const MAX_REPORT_BYTES = 8 * MIB;

/** Collects the executions of a client's statements. */
export class SampleRecorder {
  #textIndexes = new Map<string, number>();
  #textBytes = 0;
  #samples: number[] = [];

  /** `text` is the normalized statement. Returns a function that adds the statement's wait for a commit. */
  add(text: string, rowsChanged: number, cost: StatementCost): (commitWaitMs: number) => void {
    const samples = this.#samples;
    const start = samples.length;
    if (start >= MAX_SAMPLES * FIELDS_PER_SAMPLE || this.#textBytes >= MAX_TEXT_BYTES) return () => {};
    if (!this.#textIndexes.has(text)) {
      this.#textIndexes.set(text, this.#textIndexes.size);
      this.#textBytes += text.length;
    }
    const { computedMs, rows, fullScanSteps, sorts, autoIndexRows, instructions } = cost;
    const counts = [rows, fullScanSteps, sorts, autoIndexRows, instructions];
    samples.push(this.#textIndexes.get(text)!, 0, rowsChanged, toMicroseconds(computedMs), ...counts);
    return commitWaitMs => void (samples[start + COMMIT_WAIT_FIELD] = toMicroseconds(commitWaitMs));
  }

  /** Returns the executions since the last call. */
  take(): Pick<GrantReport, 'texts' | 'samples'> {
    const taken = { texts: [...this.#textIndexes.keys()], samples: this.#samples };
    this.#textIndexes = new Map();
    this.#textBytes = 0;
    this.#samples = [];
    return taken;
  }
}

const toMicroseconds = (ms: number): number => Math.round(ms * 1000);

const isCount = (value: unknown): boolean => Number.isSafeInteger(value) && (value as number) >= 0;

/** Throws SqlError. */
export function parseGrantReport(json: string): GrantReport {
  let report: Partial<GrantReport> | null = null;
  try {
    if (json.length <= MAX_REPORT_BYTES) report = JSON.parse(json) as Partial<GrantReport> | null;
  } catch {
    // The check below rejects it.
  }
  const { placements, texts, samples } = report ?? {};
  const isText = (text: unknown): boolean => typeof text === 'string' && text.length <= 2 * GRANT_LIMITS.sqlBytes;
  const isValid =
    Array.isArray(texts) &&
    texts.every(isText) &&
    Array.isArray(samples) &&
    samples.length % FIELDS_PER_SAMPLE === 0 &&
    samples.length <= MAX_SAMPLES * FIELDS_PER_SAMPLE &&
    samples.every((value: number, i) => isCount(value) && (i % FIELDS_PER_SAMPLE > 0 || value < texts.length)) &&
    typeof placements === 'object' &&
    placements !== null &&
    Object.values(placements).every(isCount);
  if (!isValid) throw new SqlError(SQLITE_MISUSE, 'the report of transactions is malformed');
  return report as GrantReport;
}

interface ReportedEngine {
  readonly statistics: StatisticsStore;
  readonly observer: DurationObserver | undefined;
  readonly placements: Map<TransactionPlacement, number>;
}

/** Counts a client's transactions and statements as if they had run on this node. */
export function countReported(
  { statistics, observer, placements }: ReportedEngine,
  database: { readonly key: string; readonly name: Uint8Array; readonly committedBytes: number },
  report: GrantReport,
): void {
  // A later version may send placements that this one does not know.
  for (const placement of PLACEMENTS) {
    const count = report.placements[placement];
    if (count !== undefined) placements.set(placement, (placements.get(placement) ?? 0) + count);
  }
  // The statistics of a deleted database have been dropped.
  if (database.committedBytes === 0) return;
  const { texts, samples } = report;
  const sqlOf = observer && texts.map(keyToBytes);
  for (let at = 0; at < samples.length; at += FIELDS_PER_SAMPLE) {
    const [text, waitUs, rowsChanged, computedUs, rows, fullScanSteps, sorts, autoIndexRows, instructions] =
      samples.slice(at, at + FIELDS_PER_SAMPLE) as Sample;
    const entry = statistics.entry(database.key, texts[text]!);
    entry.addCall(computedUs / 1000);
    entry.addWork({ rows, fullScanSteps, sorts, autoIndexRows, instructions });
    entry.commitWaitMs += waitUs / 1000;
    entry.rowsChanged += rowsChanged;
    observer?.statementEnded(sqlOf![text]!, (computedUs + waitUs) / 1000, rowsChanged > 0, database.name);
  }
}

type Sample = [number, number, number, number, number, number, number, number, number];
