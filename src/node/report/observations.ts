/** Records durations in histograms for Prometheus, and logs slow statements. */

import type { Logger } from '../../base/host/types.ts';
import { decodeUtf8 } from '../../base/lib/bytes.ts';
import { Histogram } from '../../base/lib/histogram.ts';
import type { DurationObserver } from '../../base/lib/observer.ts';
import { EventJournal } from './journal.ts';

/** The maximum length of the SQL in a log message, in bytes. */
const MAX_SQL_SIZE = 1000;
/** The console shows statements that take at least this long, even if `slowStatementMs` does not log them. */
const JOURNAL_THRESHOLD_MS = 1000;

export class DurationRecorder implements DurationObserver {
  readonly statements: Histogram = new Histogram();
  /** The subset of `statements` that changed rows or waited for the write lock. */
  readonly changes: Histogram = new Histogram();
  readonly lockWaits: Histogram = new Histogram();
  readonly commits: Histogram = new Histogram();
  readonly logWrites: Histogram = new Histogram();
  readonly #logger: Logger;
  readonly #slowMs: number;
  readonly #journal: EventJournal | undefined;

  /** Statements that take at least `slowMs` are logged. */
  constructor(logger: Logger, slowMs: number) {
    this.#logger = logger;
    this.#slowMs = slowMs;
    this.#journal = logger instanceof EventJournal ? logger : undefined;
  }

  statementEnded(sql: Uint8Array, ms: number, isChange: boolean, database: Uint8Array): void {
    this.statements.add(ms);
    if (isChange) this.changes.add(ms);
    if (ms < Math.min(this.#slowMs, this.#journal === undefined ? Infinity : JOURNAL_THRESHOLD_MS)) return;
    // Do not log the parameters, because they may be secrets.
    const fields = {
      ms: Math.round(ms),
      database: decodeUtf8(database),
      sql: decodeUtf8(sql.subarray(0, MAX_SQL_SIZE)),
    };
    if (ms >= this.#slowMs) this.#logger.warn(fields, 'a slow statement');
    else this.#journal?.record('warn', fields, 'a slow statement');
  }

  lockWaited(ms: number): void {
    this.lockWaits.add(ms);
  }

  entryCommitted(ms: number): void {
    this.commits.add(ms);
  }

  logWritten(ms: number): void {
    this.logWrites.add(ms);
  }
}
