/** Ties connections to the epoch of a supervised application (design rules, "Fencing"). */

import { terminate } from '../../base/host/index.ts';
import { isSameAddress } from '../../base/lib/address-text.ts';
import { readEnvOptional, type Environment } from '../../base/lib/environment.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_PERM_FENCED } from '../../base/lib/sqlite-codes.ts';
import type { ConnectOptions } from '../types.ts';
import { isDqliteNode, type WireConnection } from './connection.ts';

export type FencingOptions = Pick<ConnectOptions, 'epoch' | 'onFenced'>;

/** Returns the client options for a driver in an application that `dqlite-node run` may have started. */
export function fencingOptions(env: Environment): FencingOptions {
  const epoch = readEnvOptional(env, 'DQLITE_EPOCH');
  // Terminate the process when it is fenced, because applications often catch database errors and continue.
  return epoch === undefined ? {} : { epoch, onFenced: ({ message }) => terminate(`dqlite-node: ${message}`) };
}

/**
 * Returns the epoch of the instance that `dqlite-node run` has started, unless the client uses another cluster, which would
 * reject it. The id recognizes other names for the servers. The addresses recognize a cluster that has no id, or a new one.
 */
export function instanceEpochOf(
  env: Environment,
  servers: readonly string[],
  clusterId: string | undefined,
): string | undefined {
  const epoch = readEnvOptional(env, 'DQLITE_EPOCH');
  if (epoch === undefined) return undefined;
  if (clusterId !== undefined && clusterId === readEnvOptional(env, 'DQLITE_EPOCH_CLUSTER')) return epoch;
  const members = ['DQLITE_ADDRESS', 'DQLITE_JOIN'].flatMap(name => readEnvOptional(env, name)?.split(',') ?? []);
  return servers.some(server => members.some(member => isSameAddress(server, member.trim()))) ? epoch : undefined;
}

/** Rejects with DqliteError UNSUPPORTED unless the server answers EPOCH and LEASE. */
export async function requireFencing(connection: WireConnection): Promise<void> {
  if (await isDqliteNode(connection)) return;
  throw new DqliteError(
    'UNSUPPORTED',
    `the leader ${connection.address} cannot fence applications, because it runs C dqlite`,
    { hint: 'upgrade all voters to dqlite-node' },
  );
}

/** Ties the connection to an epoch. Must be called before the connection negotiates its features and opens a database. */
export async function sendEpoch(connection: WireConnection, epoch: string): Promise<void> {
  await requireFencing(connection);
  await connection.call({ kind: 'epoch', epoch });
}

export function notifyIfFenced({ onFenced }: FencingOptions, error: unknown): void {
  if (error instanceof DqliteError && error.sqliteCode === SQLITE_PERM_FENCED) onFenced?.(error);
}
