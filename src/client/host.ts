/** The parts of the host that the client uses. */

import { waitAtMost } from '../base/host/index.ts';
import type { Host } from '../base/host/types.ts';
import type { EvidenceSampler } from './evidence.ts';
import type { GrantReceiver } from './grants.ts';

export { isLoopbackMember, isSrvName, sleep, waitAtMost } from '../base/host/index.ts';

/** Long enough for the host to fall back to a name's last good answer. */
const PROMPT_LOOKUP_MS = 300;

/** Holds a client's calls back until its database has started (design rules, "Embedded databases"). */
export interface CallGate {
  /** While this is true, no call gets a connection, and no stream starts. Calls that have a connection continue. */
  readonly isClosed: boolean;
  /** Resolves when a call may continue, or rejects with the error for that call. Undefined if the gate stays open. */
  opening(): Promise<void> | undefined;
}

export type ClientHost = Pick<Host, 'net' | 'clock' | 'random' | 'serversAt'> & {
  /** The only cluster that clients accept. By default, each client accepts the first cluster that it finds. */
  readonly clusterId?: string | undefined;
  /** Set if the credentials or other settings are loaded on first use. Each call starts with it. Throws DqliteError CONFIGURATION. */
  readonly loadCredentials?: () => void;
  /** Set for the client of an embedded database. */
  readonly gate?: CallGate;
  /** Returns the epoch for a connection of a client that has no `epoch` option. */
  readonly defaultEpoch?: (clusterId: string | undefined) => string | undefined;
  /** The address of the embedded node. Streams try it first. */
  readonly embeddedAddress?: string | undefined;
  /** Set if a node runs in this process or, for the drop-in drivers, on this machine. */
  readonly evidenceSampler?: EvidenceSampler | undefined;
  /** Set if a node runs in this process, and the client's transactions may run in this thread. */
  readonly grantReceiver?: GrantReceiver | undefined;
  /** The address of a node in this thread. Connections to it need no system calls, so they are not multiplexed. */
  readonly sameThreadAddress?: string | undefined;
  /** Called for each client that uses this host, including the internal clients for locks and migrations. */
  readonly watch?: (client: { readonly isBusy: boolean }) => void;
};

/** Expands DNS names and returns the addresses of all servers. See `Host.serversAt`. */
export async function resolveServers(
  { serversAt }: ClientHost,
  addresses: readonly string[],
  { mustBeCurrent = false }: { readonly mustBeCurrent?: boolean } = {},
): Promise<string[]> {
  const servers = await Promise.all(
    addresses.map(async address => (await serversAt(address, mustBeCurrent)) ?? [address]),
  );
  return [...new Set(servers.flat())];
}

/** Like `resolveServers`, for a caller that needs any one server. Names whose lookup is slow come last, unexpanded. */
export async function resolvePromptly(
  { serversAt, clock }: ClientHost,
  addresses: readonly string[],
): Promise<string[]> {
  const servers = await Promise.all(
    addresses.map(async address => {
      const resolving = serversAt(address);
      return resolving === undefined ? [address] : waitAtMost(clock, PROMPT_LOOKUP_MS, resolving);
    }),
  );
  const slow = addresses.filter((_, position) => servers[position] === undefined);
  return [...new Set([...servers.flatMap(found => found ?? []), ...slow])];
}
