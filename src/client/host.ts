/** The parts of the host that the client uses. */

import type { Clock, Host } from '../host/types.ts';

export { sleep } from '../coordination/index.ts';

export type ClientHost = Pick<Host, 'net' | 'clock' | 'random' | 'serversAt'> & {
  /** The address of the embedded node. Streams try it first. */
  readonly nearest?: string;
};

/** Settles like `work`, or resolves with `late` after `limitMs`. The work itself continues. */
export function within<T>(clock: Clock, limitMs: number, work: Promise<T>, keepsProcess = false): Promise<T | 'late'> {
  return new Promise((resolve, reject) => {
    const timer = clock.setTimer(limitMs, () => resolve('late'), keepsProcess);
    work.finally(() => timer.cancel()).then(resolve, reject);
  });
}

/** Expands DNS names and returns the addresses of all servers. */
export async function allServersAt({ serversAt }: ClientHost, addresses: readonly string[]): Promise<string[]> {
  const servers = await Promise.all(addresses.map(async address => (await serversAt(address)) ?? [address]));
  return [...new Set(servers.flat())];
}
