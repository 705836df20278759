/** Searches for the leader among servers that may be down, hung, or in the middle of an election. */

import { sleep } from '../../base/host/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { delayOf } from '../../base/lib/backoff.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import type { ClientHost } from '../host.ts';
import type { ServerConnection } from './connection.ts';

/** A server's response. `leader` is empty if it knows of no leader. `connection` is set if it is the leader. */
export interface LeaderAnswer {
  readonly leader: string;
  /** Whether the server has not joined a cluster yet. */
  readonly isNew?: boolean;
  /** The other servers to ask, if this one names no leader. */
  readonly members?: readonly string[] | undefined;
  readonly clusterId?: string | undefined;
  readonly connection?: ServerConnection;
}

/** The latest response from each address, or undefined while the first is pending. */
type Answers = ReadonlyMap<string, LeaderAnswer | Error | undefined>;

const BACKOFF = { firstMs: 10, maxMs: 250, growth: 1.5 };
/**
 * The maximum number of redirects to follow. One is enough after an election. The limit ends the search if a server
 * keeps reporting new addresses.
 */
const MAX_NAMED = 10;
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
  ask: (address: string) => Promise<LeaderAnswer>,
  serversAt: ClientHost['serversAt'] = () => undefined,
): Promise<ServerConnection> {
  return new Promise((resolve, reject) => {
    const answers = new Map<string, LeaderAnswer | Error | undefined>();
    const silent = new Set<string>();
    let named = 0;
    let isOver = false;

    /** `listedBy` is the cluster whose member list has the address. Another cluster may have taken it over. */
    const poll = async (address: string, listedBy?: string): Promise<void> => {
      answers.set(address, undefined);
      silent.add(address);
      for (let attempt = 0; !isOver; attempt++) {
        const answer = await ask(address)
          .then(found => ofCluster(found, listedBy))
          .catch((error: unknown) => (error instanceof Error ? error : new Error(String(error))));
        answers.set(address, answer);
        if (!(answer instanceof Error)) {
          const { leader, connection, clusterId, members = [] } = answer;
          if (connection !== undefined) {
            if (isOver) return connection.close();
            isOver = true;
            return resolve(connection);
          }
          if (leader !== '' && !answers.has(leader) && ++named <= MAX_NAMED) void poll(leader);
          for (const member of members)
            if (!isOver && !answers.has(member) && answers.size < MAX_SERVERS) void poll(member, clusterId);
        }
        silent.delete(address);
        if (silent.size === 0 && !isOver) {
          isOver = true;
          reject(noLeader(answers));
        }
        if (!isOver) await sleep(clock, delayOf(BACKOFF, attempt), true);
      }
    };

    /** Polls every address of a DNS name. The search cannot fail while the name is being resolved. */
    const pollAll = async (name: string, resolving: Promise<readonly string[]>): Promise<void> => {
      silent.add(name);
      for (const address of await resolving) if (!answers.has(address)) void poll(address);
      if (!answers.has(name)) silent.delete(name);
    };

    for (const address of servers) {
      const resolving = serversAt(address);
      if (resolving === undefined) void poll(address);
      else void pollAll(address, resolving);
    }
  });
}

function ofCluster(answer: LeaderAnswer, expected: string | undefined): LeaderAnswer {
  const { clusterId, connection } = answer;
  if (expected === undefined || clusterId === undefined || clusterId === expected) return answer;
  connection?.close();
  throw new DqliteError('CONFIGURATION', `belongs to cluster ${clusterId}, but is listed as a member of ${expected}`);
}

function noLeader(answers: Answers): DqliteError {
  const list = [...answers].map(([address, answer]) => describe(address, answer)).join('; ');
  for (const [address, answer] of answers) {
    if (answer === undefined || answer instanceof Error || !(answers.get(answer.leader) instanceof Error)) continue;
    const { leader } = answer;
    return new DqliteError('NO_LEADER', `the leader, ${leader}, cannot be reached: ${list}`, {
      hint:
        `${address} reports ${leader} as the leader's address. If the leader is running, add a reachable address for it ` +
        'to the server list, such as a published port or a tunnel',
      committed: false,
    });
  }
  return new DqliteError('NO_LEADER', `no leader found: ${list}`, { hint: hintOf(answers), committed: false });
}

function hintOf(answers: Answers): string {
  const reached = [...answers].filter(([, answer]) => answer !== undefined && !(answer instanceof Error));
  // Ignore connection errors if other servers responded.
  const explained = [...answers.values()].find(
    answer =>
      answer instanceof DqliteError &&
      answer.hint !== undefined &&
      (answer.code !== 'CONNECTION' || reached.length === 0),
  );
  if (explained !== undefined) return (explained as DqliteError).hint!;
  const isNew = reached.length > 0 && reached.every(([, answer]) => (answer as LeaderAnswer).isNew === true);
  if (!isNew) return 'check that a majority of the servers are running';
  return `a new cluster must be bootstrapped: start all of its nodes, then run dqlite-node bootstrap -s ${reached[0]![0]}`;
}

function describe(address: string, answer: LeaderAnswer | Error | undefined): string {
  if (answer === undefined) return `${address} did not respond`;
  if (answer instanceof Error) return `${address}: ${messageOf(answer)}`;
  if (answer.isNew === true) return `${address} does not belong to a cluster yet`;
  return answer.leader === '' ? `${address} reports no leader` : `${address} redirects to ${answer.leader}`;
}
