/** Wraps `Client.lock` for callers that release the lock explicitly instead of returning from a callback. */

import { watchLease } from './coordination/index.ts';
import type { Client } from './client.ts';

export interface HeldLock {
  /** Aborted when another instance may have acquired the lock. */
  readonly signal: AbortSignal;
  readonly release: () => Promise<void>;
}

/** Acquires the lock. `onLease` receives the remaining lease time whenever the lease changes. */
export function holdLock(client: Client, name: string, onLease?: (leftMs: number) => void): Promise<HeldLock> {
  return new Promise((resolve, reject) => {
    const work = (signal: AbortSignal): Promise<void> =>
      new Promise(end => {
        const release = (): Promise<void> => {
          end();
          return finished;
        };
        if (onLease !== undefined) watchLease(signal, onLease);
        resolve({ signal, release });
      });
    const finished = client.lock(name, work);
    finished.catch(reject);
  });
}
