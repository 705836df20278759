/** Requests to one server, whether or not it leads. */

import { allServersAt, ServerConnection, type ClientHost } from '../client/internal.ts';
import { DqliteError } from '../lib/errors.ts';

const CONNECT_MS = 5000;
const DESCRIBE_MS = 2000;

/**
 * Connects to an address, calls `work` with the connection, and closes it. Rejects with DqliteError if that takes
 * longer than `timeoutMs`.
 */
export async function dial<Result>(
  { net, clock }: ClientHost,
  address: string,
  work: (connection: ServerConnection) => Promise<Result>,
  timeoutMs: number = CONNECT_MS,
): Promise<Result> {
  const endMs = clock.monotonicMs() + timeoutMs;
  const connection = await ServerConnection.open(net, address, Math.min(CONNECT_MS, timeoutMs));
  const late = (): void =>
    connection.close(new DqliteError('TIMEOUT', `${address}: no response within ${timeoutMs} ms`));
  const timer = clock.setTimer(Math.max(0, endMs - clock.monotonicMs()), late);
  try {
    return await work(connection);
  } finally {
    timer.cancel();
    connection.close();
  }
}

/** Resolves with the members of a server's cluster, as that server knows them; undefined if it does not answer. */
export async function membersAt(
  host: ClientHost,
  address: string,
): Promise<readonly { readonly id: bigint; readonly address: string }[] | undefined> {
  const answer = await tryDial(host, address, connection => connection.call({ kind: 'cluster', format: 1 }));
  return answer?.kind === 'servers' ? answer.servers : undefined;
}

/** Resolves with the address of the leader that a server knows; undefined if it knows none or does not answer. */
async function leaderOf(host: ClientHost, address: string): Promise<string | undefined> {
  const answer = await tryDial(host, address, connection => connection.call({ kind: 'leader' }));
  return answer?.kind === 'server' && answer.address !== '' ? answer.address : undefined;
}

/** Resolves with whether one of these servers knows a leader. */
export async function haveLeader(host: ClientHost, servers: readonly string[]): Promise<boolean> {
  const all = await allServersAt(host, servers);
  return (await Promise.all(all.map(server => leaderOf(host, server)))).some(leader => leader !== undefined);
}

/** Resolves with a server's failure domain and weight; undefined if it does not answer within 2 s. */
export async function describe(
  host: ClientHost,
  address: string,
): Promise<{ readonly failureDomain: bigint; readonly weight: bigint } | undefined> {
  const answer = await tryDial(
    host,
    address,
    connection => connection.call({ kind: 'describe', format: 0 }),
    DESCRIBE_MS,
  );
  return answer?.kind === 'metadata' ? answer : undefined;
}

/** Resolves with undefined if the server cannot be reached, refuses, or does not answer. */
async function tryDial<Result>(
  host: ClientHost,
  address: string,
  work: (connection: ServerConnection) => Promise<Result>,
  timeoutMs?: number,
): Promise<Result | undefined> {
  try {
    return await dial(host, address, work, timeoutMs);
  } catch (error) {
    if (error instanceof DqliteError) return undefined;
    throw error;
  }
}
