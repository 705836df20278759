/** Remembers the statements whose last run on a read runner was short. This affects only scheduling. */

import { LONG_READ_MS } from './read-lanes.ts';
import type { ScheduledRead } from './scheduled-read.ts';

const MAX_STATEMENTS = 1000;

export class ReadHistory {
  /** In the order of their last run. */
  readonly #durationsMs = new Map<string, number>();

  lastRunMs({ statementKey }: ScheduledRead): number | undefined {
    return this.#durationsMs.get(statementKey);
  }

  /** Must be called when a read has completed or has become long. */
  record({ statementKey, ageMs }: ScheduledRead): void {
    const durations = this.#durationsMs;
    durations.delete(statementKey);
    if (ageMs < LONG_READ_MS) durations.set(statementKey, ageMs);
    if (durations.size > MAX_STATEMENTS) durations.delete(durations.keys().next().value!);
  }
}
