/** Wraps `Client.lock` for callers that release the lock explicitly instead of returning from a callback. */

import { followLease } from '../coordination/index.ts';
import type { Client } from '../client.ts';

export interface HeldLock {
  /** Aborted when another instance may have acquired the lock. */
  readonly signal: AbortSignal;
  readonly release: () => Promise<void>;
}

/** Acquires the lock. `onLease` receives the remaining lease time whenever the lease changes. */
export function holdLock(client: Client, name: string, onLease?: (leftMs: number) => void): Promise<HeldLock> {
  return new Promise((taken, refused) => {
    const work = (signal: AbortSignal): Promise<void> =>
      new Promise(end => {
        const release = (): Promise<void> => {
          end();
          return over;
        };
        if (onLease !== undefined) followLease(signal, onLease);
        taken({ signal, release });
      });
    const over = client.lock(name, work);
    over.catch(refused);
  });
}
