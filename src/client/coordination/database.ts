/** The parts of a client that this module uses. */

export type Value = string | number | bigint | null;

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
}

export interface Statements {
  exec(sql: string, parameters?: readonly Value[], options?: CallOptions): Promise<{ readonly rowsAffected: number }>;
  query(
    sql: string,
    parameters: readonly Value[],
    options: CallOptions & { readonly rows: 'array' },
  ): PromiseLike<readonly (readonly unknown[])[]>;
}

export interface Database<Transaction extends Statements> extends Statements {
  transaction<T>(
    work: (transaction: Transaction) => Promise<T>,
    options?: CallOptions & { readonly retries?: number | undefined },
  ): Promise<T>;
}

export interface Timer {
  cancel(): void;
}

/** The clock and random number generator of the client's host. */
export interface World {
  readonly clock: {
    monotonicMs(): number;
    setTimer(delayMs: number, callback: () => void, keepsProcess?: boolean): Timer;
  };
  readonly random: { fill(bytes: Uint8Array): void };
}

/** Resolves after a delay, and keeps the process alive until then. */
export function sleep(clock: Pick<World['clock'], 'setTimer'>, delayMs: number): Promise<void> {
  return new Promise(resolve => clock.setTimer(delayMs, resolve, true));
}

/** Settles like `work`, or resolves with `late` after `limitMs`. The work itself continues. */
export function within<T>(
  clock: Pick<World['clock'], 'setTimer'>,
  limitMs: number,
  work: Promise<T>,
  keepsProcess = false,
): Promise<T | 'late'> {
  return new Promise((resolve, reject) => {
    const timer = clock.setTimer(limitMs, () => resolve('late'), keepsProcess);
    work.finally(() => timer.cancel()).then(resolve, reject);
  });
}
