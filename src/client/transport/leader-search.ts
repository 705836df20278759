/** Searches for the leader among servers that may be down, hung, or in the middle of an election. */

import { sleep } from '../../base/host/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { delayOf } from '../../base/lib/backoff.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import type { ClientHost } from '../host.ts';
import type { WireConnection } from './connection.ts';

/** A server's response. `leader` is empty if it knows of no leader. `connection` is set if it is the leader. */
export interface LeaderReply {
  readonly leader: string;
  /** Whether the server has not joined a cluster yet. */
  readonly isNew?: boolean;
  /** The other servers to ask, if this one names no leader. */
  readonly members?: readonly string[] | undefined;
  readonly clusterId?: string | undefined;
  readonly connection?: WireConnection;
}

/** The latest response from each address, or undefined while the first is pending. */
type Replies = ReadonlyMap<string, LeaderReply | Error | undefined>;

const BACKOFF = { firstMs: 10, maxMs: 250, growth: 1.5 };
/** The maximum number of redirects to follow, in case a server keeps reporting new addresses. One is enough after an election. */
const MAX_REDIRECTS = 10;
/** Member lists are followed until the search has this many addresses. */
const MAX_SERVERS = 50;

/**
 * Asks all servers in parallel and follows their redirects and member lists until it finds the leader. The search
 * fails once every server has responded or proved unreachable. Until then it keeps polling the responsive servers, so
 * that a hung server cannot hide a newly elected leader.
 * Rejects with DqliteError NO_LEADER, which lists each server's last response.
 */
export function searchLeader(
  clock: Clock,
  servers: Iterable<string>,
  ask: (address: string) => Promise<LeaderReply>,
  serversAt: ClientHost['serversAt'] = () => undefined,
): Promise<WireConnection> {
  return new Promise((resolve, reject) => {
    const replies = new Map<string, LeaderReply | Error | undefined>();
    const pending = new Set<string>();
    let redirects = 0;
    let isDone = false;

    /** Polls one server. If the address came from a member list, `listedBy` is that cluster's id, which the server must match. */
    const poll = async (address: string, listedBy?: string): Promise<void> => {
      replies.set(address, undefined);
      pending.add(address);
      for (let attempt = 0; !isDone; attempt++) {
        const reply = await ask(address)
          .then(found => checkClusterId(found, listedBy))
          .catch((error: unknown) => (error instanceof Error ? error : new Error(String(error))));
        replies.set(address, reply);
        if (!(reply instanceof Error)) {
          const { leader, connection, clusterId, members = [] } = reply;
          if (connection !== undefined) {
            if (isDone) return connection.close();
            isDone = true;
            return resolve(connection);
          }
          if (leader !== '' && !replies.has(leader) && ++redirects <= MAX_REDIRECTS) void poll(leader);
          for (const member of members)
            if (!isDone && !replies.has(member) && replies.size < MAX_SERVERS) void poll(member, clusterId);
        }
        pending.delete(address);
        if (pending.size === 0 && !isDone) {
          isDone = true;
          reject(noLeaderError(replies));
        }
        if (!isDone) await sleep(clock, delayOf(BACKOFF, attempt), true);
      }
    };

    /** Polls every address of a DNS name. The search cannot fail while the name is being resolved. */
    const pollAll = async (name: string, resolving: Promise<readonly string[]>): Promise<void> => {
      pending.add(name);
      for (const address of await resolving) if (!replies.has(address)) void poll(address);
      if (!replies.has(name)) pending.delete(name);
    };

    for (const address of servers) {
      const resolving = serversAt(address);
      if (resolving === undefined) void poll(address);
      else void pollAll(address, resolving);
    }
  });
}

function checkClusterId(reply: LeaderReply, expected: string | undefined): LeaderReply {
  const { clusterId, connection } = reply;
  if (expected === undefined || clusterId === undefined || clusterId === expected) return reply;
  connection?.close();
  throw new DqliteError('CONFIGURATION', `belongs to cluster ${clusterId}, but is listed as a member of ${expected}`);
}

function noLeaderError(replies: Replies): DqliteError {
  const list = [...replies].map(([address, reply]) => describeReply(address, reply)).join('; ');
  for (const [address, reply] of replies) {
    if (reply === undefined || reply instanceof Error || !(replies.get(reply.leader) instanceof Error)) continue;
    const { leader } = reply;
    return new DqliteError('NO_LEADER', `the leader, ${leader}, cannot be reached: ${list}`, {
      hint:
        `${address} reports ${leader} as the leader's address. If the leader is running, add a reachable address for it ` +
        'to the server list, such as a published port or a tunnel',
      committed: false,
    });
  }
  return new DqliteError('NO_LEADER', `no leader found: ${list}`, { hint: noLeaderHint(replies), committed: false });
}

function noLeaderHint(replies: Replies): string {
  const reached = [...replies].filter(([, reply]) => reply !== undefined && !(reply instanceof Error));
  // Ignore connection errors if other servers responded.
  const withHint = [...replies.values()].find(
    reply =>
      reply instanceof DqliteError && reply.hint !== undefined && (reply.code !== 'CONNECTION' || reached.length === 0),
  );
  if (withHint !== undefined) return (withHint as DqliteError).hint!;
  const isNew = reached.length > 0 && reached.every(([, reply]) => (reply as LeaderReply).isNew === true);
  if (!isNew) return 'check that a majority of the servers are running';
  return `a new cluster must be bootstrapped: start all of its nodes, then run dqlite-node bootstrap -s ${reached[0]![0]}`;
}

function describeReply(address: string, reply: LeaderReply | Error | undefined): string {
  if (reply === undefined) return `${address} did not respond`;
  if (reply instanceof Error) return `${address}: ${messageOf(reply)}`;
  if (reply.isNew === true) return `${address} does not belong to a cluster yet`;
  return reply.leader === '' ? `${address} reports no leader` : `${address} redirects to ${reply.leader}`;
}
