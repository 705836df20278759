/** Exponential backoff between retries. */

export interface Backoff {
  readonly firstMs: number;
  readonly maxMs: number;
  /** The multiplier applied to the delay after each attempt. Default 2. */
  readonly growth?: number;
}

/** Returns the delay before a retry. `attempt` counts from 0. */
export function backoffDelayMs({ firstMs, maxMs, growth = 2 }: Backoff, attempt: number): number {
  return Math.min(firstMs * growth ** attempt, maxMs);
}
