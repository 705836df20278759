/** A lock of `Client.lock`, for callers that free it later and not at the end of a function. */

import { followLease } from '../../coordination/index.ts';
import type { Client } from '../client.ts';

export interface HeldLock {
  /** Aborted when another instance may have the lock. */
  readonly signal: AbortSignal;
  readonly release: () => Promise<void>;
}

/** Waits until no other instance has the lock. `onLease` gets the time for which it is certainly held, at each change. */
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
