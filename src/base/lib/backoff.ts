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

/** Like `backoffDelayMs`, but shortened by up to half. `randomUint32` selects by how much. */
export function jitteredDelayMs(backoff: Backoff, attempt: number, randomUint32: number): number {
  return backoffDelayMs(backoff, attempt) * (0.5 + randomUint32 / 2 ** 33);
}
