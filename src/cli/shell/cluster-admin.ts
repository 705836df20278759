/** Cluster administration for `dqlite-node cluster` and the shell's dot-commands. Servers are named by id or address. */

import type { Cluster, Server, ServerRole } from '../../client/index.ts';
import { validateServerAddresses } from '../../base/host/index.ts';
import { knownSpelling } from '../../base/lib/address-text.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { ROLES } from '../../client/internal.ts';
import type { ShellValue } from './session.ts';

export interface TextTable {
  readonly columns: readonly string[];
  readonly rows: ShellValue[][];
}

/** Parses a role name. Throws DqliteError USAGE. */
export function parseServerRole(name: string): ServerRole {
  const role = ROLES.find(role => role === (name === 'stand-by' ? 'standby' : name));
  if (role !== undefined) return role;
  throw new DqliteError('USAGE', `invalid role "${name}": expected one of ${ROLES.join(', ')}`);
}

/** Parses a decimal or hexadecimal server id. Throws DqliteError USAGE. */
export function parseServerId(text: string): bigint {
  const id = /^(\d+|0x[0-9a-fA-F]+)$/.test(text) ? BigInt(text) : 0n;
  if (id === 0n || id >= 1n << 64n)
    throw new DqliteError('USAGE', `invalid id "${text}": expected a number from 1 to 2^64 - 1`);
  return id;
}

/** Returns the trimmed address of a server to add. Throws DqliteError CONFIGURATION for a bare number. */
export function parseServerAddress(text: string): string {
  return validateServerAddresses([text])[0]!;
}

/** Returns the member with this id, or with this address in the cluster's configuration. Rejects with DqliteError. */
export async function resolveServer(cluster: Cluster, name: string, signal?: AbortSignal): Promise<Server> {
  const servers = await cluster.servers({ signal });
  const isId = /^(\d+|0x[0-9a-fA-F]+)$/.test(name);
  const spelling = knownSpelling(name, servers);
  const server = servers.find(({ id, address }) => address === spelling || (isId && id === BigInt(name)));
  if (server !== undefined) return server;
  throw new DqliteError('USAGE', `no server has the address or id "${name}"`, {
    hint: `the members are ${servers.map(({ id, address }) => `${id} ${address}`).join(', ')}`,
  });
}

/** Transfers leadership to a voter. Without a name, the leader chooses one. */
export async function transferLeadership(
  cluster: Cluster,
  name: string | undefined,
  signal?: AbortSignal,
): Promise<void> {
  if (name !== undefined) {
    const { id, address, role } = await resolveServer(cluster, name, signal);
    if (role === 'voter') return cluster.transfer(id, { signal });
    throw new DqliteError('USAGE', `${address} is a ${role}, and only a voter can become the leader`, {
      hint: `promote it first: cluster assign ${address} voter`,
    });
  }
  if ((await cluster.servers({ signal })).filter(({ role }) => role === 'voter').length < 2) {
    throw new DqliteError('USAGE', 'there is no other voter to transfer leadership to', {
      hint: 'promote another server first: cluster assign SERVER voter',
    });
  }
  await cluster.transfer(undefined, { signal });
}

export async function listDatabases(cluster: Cluster, signal?: AbortSignal): Promise<TextTable> {
  const databases = await cluster.databases({ signal });
  return { columns: ['name', 'bytes'], rows: databases.map(({ name, bytes }) => [name, BigInt(bytes)]) };
}

/**
 * Returns the failure domain and weight of one server, or of all members. An extra column shows the errors of members
 * that do not respond. Rejects with DqliteError if the given server does not respond, or if there is no leader.
 */
export async function describeServers(
  cluster: Cluster,
  address: string | undefined,
  signal?: AbortSignal,
): Promise<TextTable> {
  const addresses =
    address === undefined ? (await cluster.servers({ signal })).map(server => server.address) : [address];
  const describe = async (server: string): Promise<ShellValue[]> => {
    try {
      const { failureDomain, weight } = await cluster.describe(server, { signal, timeoutMs: RESPONSE_TIMEOUT_MS });
      return [server, failureDomain, weight, null];
    } catch (error) {
      if (!(error instanceof DqliteError) || address !== undefined || signal?.aborted === true) throw error;
      return [server, null, null, error.message];
    }
  };
  const rows = await Promise.all(addresses.map(describe));
  const columns = ['address', 'failure_domain', 'weight'];
  if (rows.some(row => row[3] !== null)) return { columns: [...columns, 'error'], rows };
  return { columns, rows: rows.map(row => row.slice(0, 3)) };
}

/** The timeout for requests that servers answer immediately. */
export const RESPONSE_TIMEOUT_MS = 5000;
