/**
 * A logger that reports a finding for any failure that is logged again and again. It covers the work that has no schedule, and so
 * does not go through `BackgroundTasks`, such as removing obsolete files (design rules, "Health").
 */

import type { Clock, Logger } from '../../base/host/types.ts';
import { messageOf } from '../../base/lib/errors.ts';
import type { Finding } from '../../base/lib/finding.ts';

const MIN_FAILURES = 3;
/** A burst that is shorter than this is a single incident. */
const MIN_DURATION_MS = 20_000;
/** Failures that are further apart than this are unrelated. */
const MAX_GAP_MS = 3_600_000;

interface FailureSeries {
  readonly count: number;
  readonly firstMs: number;
  readonly lastMs: number;
  readonly longestGapMs: number;
  readonly error: string;
}

const isLasting = ({ count, firstMs, lastMs }: FailureSeries): boolean =>
  count >= MIN_FAILURES && lastMs - firstMs >= MIN_DURATION_MS;

/** Successes are not logged, so a series ends when its next failure is overdue. */
function hasEnded(series: FailureSeries, nowMs: number): boolean {
  const overdueMs = isLasting(series) ? 2 * series.longestGapMs : Infinity;
  return nowMs - series.lastMs > Math.min(overdueMs, MAX_GAP_MS);
}

export class LoggedFailures implements Logger {
  readonly #logger: Logger;
  readonly #clock: Clock;
  /** Keyed by the log message. Messages are constants, so the map stays small. */
  readonly #series = new Map<string, FailureSeries>();

  /** Passes all messages on to `logger`. */
  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger;
    this.#clock = clock;
  }

  readonly debug: Logger['debug'] = (fields, message) => this.#logger.debug(fields, message);
  readonly info: Logger['info'] = (fields, message) => this.#logger.info(fields, message);
  readonly warn: Logger['warn'] = (fields, message) => this.#record('warn', fields, message);
  readonly error: Logger['error'] = (fields, message) => this.#record('error', fields, message);
  readonly fatal: Logger['fatal'] = (fields, message) => this.#record('fatal', fields, message);

  #record(level: keyof Logger, fields: { readonly error?: unknown }, message: string): void {
    this.#logger[level](fields, message);
    if (fields.error === undefined) return;
    const nowMs = this.#clock.monotonicMs();
    const known = this.#series.get(message);
    const ongoing = known === undefined || hasEnded(known, nowMs) ? undefined : known;
    const { count = 0, firstMs = nowMs, lastMs = nowMs, longestGapMs = 0 } = ongoing ?? {};
    this.#series.set(message, {
      count: count + 1,
      firstMs,
      lastMs: nowMs,
      longestGapMs: Math.max(longestGapMs, nowMs - lastMs),
      error: messageOf(fields.error),
    });
  }

  /** Ends all series. A fault that persists starts a new one. */
  clear(): void {
    this.#series.clear();
  }

  /** These are warnings, because the fault may have ended since the last failure. */
  get findings(): Finding[] {
    const nowMs = this.#clock.monotonicMs();
    return [...this.#series]
      .filter(([, series]) => isLasting(series) && !hasEnded(series, nowMs))
      .map(([message, { count, lastMs, error }]) => ({
        kind: 'task-failing',
        severity: 'warning',
        message: `${message} (${count} times, last ${Math.round((nowMs - lastMs) / 1000)} s ago): ${error}`,
      }));
  }
}
