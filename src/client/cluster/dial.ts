/** Requests to a specific server, which need not be the leader. */

import { DqliteError } from '../../base/lib/errors.ts';
import { answersReport } from '../admin/requests.ts';
import { allServersAt, type ClientHost } from '../host.ts';
import type { Server } from '../index.ts';
import { hasFeeds, ServerConnection } from '../transport/connection.ts';
import { leaderNamedBy, membersOf } from '../transport/leader.ts';
import type { RoleMember } from './roles.ts';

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

/** Resolves with a server's member list, or undefined if it does not respond. */
export function membersAt(host: ClientHost, address: string): Promise<readonly Server[] | undefined> {
  return tryDial(host, address, membersOf);
}

/** Resolves with whether one of these servers knows a leader. */
export async function haveLeader(host: ClientHost, servers: readonly string[]): Promise<boolean> {
  const all = await allServersAt(host, servers);
  const leaders = await Promise.all(all.map(server => tryDial(host, server, leaderNamedBy)));
  return leaders.some(leader => leader !== undefined && leader !== '');
}

/** Resolves with a leader's confirmed commit index, or undefined if it does not respond or no longer leads. */
export function commitIndexAt(
  host: ClientHost,
  { id, address }: Pick<Server, 'id' | 'address'>,
): Promise<number | 'unsupported' | undefined> {
  return tryDial(host, address, async connection => {
    // C dqlite never responds to READINDEX, and only versions with feeds are known to do so.
    if (!(await hasFeeds(connection))) return 'unsupported';
    const answer = await connection.call({ kind: 'readIndex', id });
    return answer.kind === 'readIndex' ? answer.index : undefined;
  });
}

/** Sends WITNESSSYNC to a member. Resolves with its JSON, with `unsupported`, or with undefined if it does not respond. */
export function askWitness(host: ClientHost, address: string, json: string): Promise<string | undefined> {
  return tryDial(host, address, async connection => {
    if (!(await answersReport(connection))) return 'unsupported';
    try {
      const answer = await connection.call({ kind: 'witnessSync', json });
      return answer.kind === 'report' ? answer.json : undefined;
    } catch (error) {
      if (error instanceof DqliteError && error.message.startsWith('unrecognized request')) return 'unsupported';
      throw error;
    }
  });
}

/** Returns the default `RoleMember` for a member that has not responded. Only the leader can determine `isAway`. */
export function undescribed({ id, role }: Server): RoleMember {
  return { id, role, isUp: false, isAway: false, failureDomain: 0n, weight: 0n };
}

/** Asks a member for its failure domain and weight. The member is considered down if it does not respond within 2 s. */
export async function describe(host: ClientHost, member: Server): Promise<RoleMember> {
  const answer = await tryDial(
    host,
    member.address,
    connection => connection.call({ kind: 'describe', format: 0 }),
    DESCRIBE_MS,
  );
  if (answer?.kind !== 'metadata') return undescribed(member);
  return { ...undescribed(member), isUp: true, failureDomain: answer.failureDomain, weight: answer.weight };
}

/** Resolves with undefined if the server is unreachable, rejects the request, or times out. */
export async function tryDial<Result>(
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
