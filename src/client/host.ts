/** The parts of the host that the client uses. */

import type { Host } from '../base/host/types.ts';

export { sleep, waitAtMost } from '../base/host/index.ts';

export type ClientHost = Pick<Host, 'net' | 'clock' | 'random' | 'serversAt'> & {
  /** The address of the embedded node. Streams try it first. */
  readonly embeddedAddress?: string;
  /** The address of a node in this thread. Connections to it need no system calls, so they are not multiplexed. */
  readonly sameThreadAddress?: string | undefined;
  /** Called for each client that uses this host, including the internal clients for locks and migrations. */
  readonly watch?: (client: { readonly isBusy: boolean }) => void;
};

/** Expands DNS names and returns the addresses of all servers. */
export async function resolveServers({ serversAt }: ClientHost, addresses: readonly string[]): Promise<string[]> {
  const servers = await Promise.all(addresses.map(async address => (await serversAt(address)) ?? [address]));
  return [...new Set(servers.flat())];
}
