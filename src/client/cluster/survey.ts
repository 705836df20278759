/**
 * Queries all servers of a cluster in parallel. Each dqlite-node server sends a report. C dqlite reports only the
 * leader and the members.
 */

import { DqliteError } from '../../base/lib/errors.ts';
import { readReport, type NodeReport } from '../../protocol/report.ts';
import { askReport } from '../admin/requests.ts';
import type { ClientHost } from '../host.ts';
import type { Server } from '../index.ts';
import type { ServerConnection } from '../transport/connection.ts';
import { leaderNamedBy, leads, membersOf } from '../transport/leader.ts';
import { dial } from './dial.ts';

export interface Answer {
  /** The address that this process has connected to. */
  readonly address: string;
  /** Whether the caller did not list this server, but another server named it, perhaps from an old configuration. */
  readonly isNamed?: boolean | undefined;
  /** Why the answer is missing or incomplete. */
  readonly error?: string | undefined;
  /** Whether no process listens at the address. */
  readonly isRefused?: boolean | undefined;
  readonly report?: NodeReport | undefined;
  /** The address of the leader in the cluster's configuration. */
  readonly leader?: string | undefined;
  /** Whether the server leads. Then `leader` is its own address in the configuration. */
  readonly isLeader?: boolean | undefined;
  readonly members?: readonly Server[] | undefined;
}

const ANSWER_MS = 2000;
/** The maximum number of servers to query, in case one keeps reporting new ones. */
const MAX_SERVERS = 100;

/**
 * Asks these servers and those that they name. `own`: the report of the calling node. Then `servers` count as named,
 * too.
 */
export async function survey(
  host: ClientHost,
  servers: readonly string[],
  own: NodeReport | undefined,
): Promise<readonly Answer[]> {
  const answers = new Map<string, Answer | undefined>();
  const ask = async (address: string, isNamed: boolean): Promise<void> => {
    if (answers.has(address) || answers.size >= MAX_SERVERS) return;
    answers.set(address, undefined);
    const servers = await host.serversAt(address);
    // The name of an SRV record is not itself a server.
    if (servers?.includes(address) === false) return void (await Promise.all(servers.map(to => ask(to, isNamed))));
    const answer = address === own?.address ? reported(address, own) : await askServer(host, address);
    answers.set(address, { ...answer, isNamed });
    // A node that lost its directory is briefly not a member, but the others still list it in `join`.
    const named = [...(answer.members ?? []).map(member => member.address), ...(answer.report?.servers ?? [])];
    await Promise.all(named.map(other => ask(other, true)));
  };
  const first = own === undefined ? servers : [own.address, ...servers];
  await Promise.all(first.map(address => ask(address, own !== undefined)));
  return [...answers.values()].filter(answer => answer !== undefined);
}

export const reportOf = (answers: readonly Answer[], { id }: Pick<Server, 'id'>): NodeReport | undefined =>
  answers.find(({ report }) => report?.id === id)?.report;

function reported(address: string, report: NodeReport): Answer {
  const { leader, state, members } = report;
  return { address, report, leader: leader?.address, isLeader: state === 'leader', members };
}

/** Returns whether the node with this id answers at an address. C dqlite does not report its id. */
export async function runsAt(host: ClientHost, address: string, id: bigint): Promise<boolean> {
  return (await askServer(host, address)).report?.id === id;
}

async function askServer(host: ClientHost, address: string): Promise<Answer> {
  let answer: Answer = { address };
  try {
    await dial(
      host,
      address,
      async connection => {
        const json = await askReport(connection);
        if (json !== undefined) {
          answer = reported(address, readReport(json));
          return;
        }
        answer = { address, ...(await leaderOf(connection)) };
        answer = { ...answer, members: await membersOf(connection) };
      },
      ANSWER_MS,
    );
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    const { cause } = error;
    const isRefused = cause instanceof Error && 'code' in cause && cause.code === 'ECONNREFUSED';
    return { ...answer, error: withoutAddress(error.message, address), isRefused };
  }
  return answer;
}

async function leaderOf(connection: ServerConnection): Promise<Pick<Answer, 'leader' | 'isLeader'>> {
  const leader = await leaderNamedBy(connection);
  if (leader === '') return {};
  // Behind a published port, the leader's address in the cluster differs from the one that was dialed.
  return { leader, isLeader: leader === connection.address || (await leads(connection)) };
}

/** Removes the address from an error message, because it is shown before the message. */
function withoutAddress(message: string, address: string): string {
  for (const start of [`cannot connect to ${address}: `, `${address}: `]) {
    if (message.startsWith(start)) return message.slice(start.length);
  }
  return message;
}
