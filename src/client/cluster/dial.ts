/** Requests to a specific server, which need not be the leader. */

import { DqliteError } from '../../base/lib/errors.ts';
import { parseNodeReport, type NodeReport } from '../../protocol/report.ts';
import { hasReason } from '../../protocol/wire/index.ts';
import { requestReport } from '../admin/requests.ts';
import type { ClientHost } from '../host.ts';
import type { Server } from '../index.ts';
import { WireConnection, isDqliteNode, negotiateExtensions } from '../transport/connection.ts';
import { fetchClusterId, requestMembers } from '../transport/leader.ts';
import type { RoleMember } from './roles.ts';

const CONNECT_TIMEOUT_MS = 5000;
const DESCRIBE_TIMEOUT_MS = 2000;
/** A name that no database is expected to have. If one does, its server counts as unable to shrink. */
const MISSING_DATABASE = new TextEncoder().encode('dqlite-node-probe-5f0c9be17a4d');

/** Calls `work` with a new connection to `address`, then closes it. Rejects with DqliteError if that takes longer than `timeoutMs`. */
export async function withConnection<Result>(
  { net, clock }: ClientHost,
  address: string,
  work: (connection: WireConnection) => Promise<Result>,
  timeoutMs: number = CONNECT_TIMEOUT_MS,
): Promise<Result> {
  const endMs = clock.monotonicMs() + timeoutMs;
  const connection = await WireConnection.open(net, address, Math.min(CONNECT_TIMEOUT_MS, timeoutMs));
  const onTimeout = (): void =>
    connection.close(new DqliteError('TIMEOUT', `${address}: no response within ${timeoutMs} ms`));
  const timer = clock.setTimer(Math.max(0, endMs - clock.monotonicMs()), onTimeout);
  try {
    return await work(connection);
  } finally {
    timer.cancel();
    connection.close();
  }
}

/** Resolves with a server's member list, or undefined if it does not respond. */
export function fetchMembers(host: ClientHost, address: string): Promise<readonly Server[] | undefined> {
  return tryWithConnection(host, address, requestMembers);
}

/** Resolves with the id of a server's cluster, or undefined if it has none or does not respond. */
export function fetchClusterIdAt(host: ClientHost, address: string): Promise<string | undefined> {
  return tryWithConnection(host, address, fetchClusterId);
}

/**
 * Resolves with whether a C server can shrink and delete databases, or with undefined if that remains unknown. C dqlite can since
 * 1.18.3, which is also the first version that rejects a DUMP of a missing database. OPEN would create the database.
 */
export function probeShrinking(host: ClientHost, address: string): Promise<boolean | undefined> {
  return tryWithConnection(host, address, async connection => {
    try {
      await connection.call({ kind: 'dump', name: MISSING_DATABASE });
      return false;
    } catch (error) {
      if (!(error instanceof DqliteError) || error.sqliteCode === undefined) throw error;
      return hasReason(error, 'nothingToDump');
    }
  });
}

/** Resolves with a leader's confirmed commit index, or undefined if it does not respond or no longer leads. */
export function fetchCommitIndex(
  host: ClientHost,
  { id, address }: Pick<Server, 'id' | 'address'>,
): Promise<number | 'unsupported' | undefined> {
  return tryWithConnection(host, address, async connection => {
    // C dqlite never responds to READINDEX, so send it only to servers with change feeds, which are known to respond.
    if (!(await negotiateExtensions(connection))) return 'unsupported';
    const reply = await connection.call({ kind: 'readIndex', id });
    return reply.kind === 'readIndex' ? reply.index : undefined;
  });
}

/** Sends WITNESSSYNC to a member. Resolves with its JSON, with `unsupported`, or with undefined if it does not respond. */
export function sendWitnessSync(host: ClientHost, address: string, json: string): Promise<string | undefined> {
  return tryWithConnection(host, address, async connection => {
    if (!(await isDqliteNode(connection))) return 'unsupported';
    try {
      const reply = await connection.call({ kind: 'witnessSync', json });
      return reply.kind === 'report' ? reply.json : undefined;
    } catch (error) {
      if (error instanceof DqliteError && hasReason(error, 'unknownRequest')) return 'unsupported';
      throw error;
    }
  });
}

/** Describes a member that has not responded. `isOffline` stays false, because only the leader can determine it. */
export function unresponsiveMember({ id, role }: Server): RoleMember {
  return { id, role, isUp: false, isOffline: false, failureDomain: 0n, weight: 0n };
}

/** Asks a member for its failure domain and weight. The member is considered down if it does not respond within 2 s. */
export async function describeMember(host: ClientHost, member: Server): Promise<RoleMember> {
  const reply = await tryWithConnection(
    host,
    member.address,
    connection => connection.call({ kind: 'describe', format: 0 }),
    DESCRIBE_TIMEOUT_MS,
  );
  if (reply?.kind !== 'metadata') return unresponsiveMember(member);
  return { ...unresponsiveMember(member), isUp: true, failureDomain: reply.failureDomain, weight: reply.weight };
}

/** Sends a request that every version of dqlite answers, on a new connection. Rejects with DqliteError. */
export async function pingMember(host: ClientHost, address: string, timeoutMs: number): Promise<void> {
  await withConnection(host, address, connection => connection.call({ kind: 'describe', format: 0 }), timeoutMs);
}

/** Like `withConnection`, but resolves with undefined if the server is unreachable, rejects the request, or times out. */
export async function tryWithConnection<Result>(
  host: ClientHost,
  address: string,
  work: (connection: WireConnection) => Promise<Result>,
  timeoutMs?: number,
): Promise<Result | undefined> {
  try {
    return await withConnection(host, address, work, timeoutMs);
  } catch (error) {
    if (error instanceof DqliteError) return undefined;
    throw error;
  }
}

/** Resolves with undefined for a server without reports. Rejects with DqliteError. */
export async function fetchReport(
  host: ClientHost,
  address: string,
  timeoutMs?: number,
): Promise<NodeReport | undefined> {
  const json = await withConnection(host, address, requestReport, timeoutMs);
  return json === undefined ? undefined : parseNodeReport(json);
}
