/** Queries all servers of a cluster in parallel. A dqlite-node server sends a report. C dqlite names only the leader and the members. */

import { isError, DqliteError } from '../../base/lib/errors.ts';
import { parseNodeReport, type NodeReport } from '../../protocol/report.ts';
import { requestReport } from '../admin/requests.ts';
import { isSrvName, type ClientHost } from '../host.ts';
import type { Server } from '../index.ts';
import type { WireConnection } from '../transport/connection.ts';
import { requestLeaderAddress, probeLeadership, requestMembers } from '../transport/leader.ts';
import { withConnection } from './dial.ts';

export interface SurveyReply {
  /** The address that was queried. */
  readonly address: string;
  /** Whether the address came from another server's reply instead of from the caller. It may then be out of date. */
  readonly isDiscovered?: boolean | undefined;
  /** Why the reply is missing or incomplete. */
  readonly error?: string | undefined;
  /** Whether no process listens at the address. */
  readonly isRefused?: boolean | undefined;
  readonly report?: NodeReport | undefined;
  /** The leader that the server reports, by its address in the cluster's configuration. */
  readonly leader?: string | undefined;
  /** Whether the server leads. Then `leader` is its own address in the configuration. */
  readonly isLeader?: boolean | undefined;
  readonly members?: readonly Server[] | undefined;
}

const RESPONSE_TIMEOUT_MS = 2000;
/** The maximum number of servers to query, in case one keeps reporting new ones. */
const MAX_SERVERS = 100;

/** Queries `servers` and every server they mention. If the caller is a node (`localReport`), all replies get `isDiscovered`. */
export async function surveyCluster(
  host: ClientHost,
  servers: readonly string[],
  localReport: NodeReport | undefined,
): Promise<readonly SurveyReply[]> {
  const replies = new Map<string, SurveyReply | undefined>();
  const ask = async (address: string, isDiscovered: boolean): Promise<void> => {
    if (replies.has(address) || replies.size >= MAX_SERVERS) return;
    replies.set(address, undefined);
    const servers = await (isSrvName(address) ? host.serversAt(address) : undefined);
    // If the address is an SRV name, query the servers that it resolves to instead.
    if (servers?.includes(address) === false) return void (await Promise.all(servers.map(to => ask(to, isDiscovered))));
    const reply =
      address === localReport?.address ? replyFromReport(address, localReport) : await queryServer(host, address);
    replies.set(address, { ...reply, isDiscovered });
    // Also query each server's `join` list, because a node that lost its directory is briefly not a member.
    const named = [...(reply.members ?? []).map(member => member.address), ...(reply.report?.servers ?? [])];
    await Promise.all(named.map(other => ask(other, true)));
  };
  const first = localReport === undefined ? servers : [localReport.address, ...servers];
  await Promise.all(first.map(address => ask(address, localReport !== undefined)));
  return [...replies.values()].filter(reply => reply !== undefined);
}

export const reportOf = (replies: readonly SurveyReply[], { id }: Pick<Server, 'id'>): NodeReport | undefined =>
  replies.find(({ report }) => report?.id === id)?.report;

function replyFromReport(address: string, report: NodeReport): SurveyReply {
  const { leader, state, members } = report;
  return { address, report, leader: leader?.address, isLeader: state === 'leader', members };
}

/** Returns whether the node with this id answers at an address. C dqlite does not report its id. */
export async function isNodeRunningAt(host: ClientHost, address: string, id: bigint): Promise<boolean> {
  return (await queryServer(host, address)).report?.id === id;
}

async function queryServer(host: ClientHost, address: string): Promise<SurveyReply> {
  let reply: SurveyReply = { address };
  try {
    await withConnection(
      host,
      address,
      async connection => {
        const json = await requestReport(connection);
        if (json !== undefined) {
          reply = replyFromReport(address, parseNodeReport(json));
          return;
        }
        reply = { address, ...(await queryLeader(connection)) };
        reply = { ...reply, members: await requestMembers(connection) };
      },
      RESPONSE_TIMEOUT_MS,
    );
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error;
    const { cause } = error;
    const isRefused = isError(cause) && 'code' in cause && cause.code === 'ECONNREFUSED';
    return { ...reply, error: withoutAddress(error.message, address), isRefused };
  }
  return reply;
}

async function queryLeader(connection: WireConnection): Promise<Pick<SurveyReply, 'leader' | 'isLeader'>> {
  const leader = await requestLeaderAddress(connection);
  if (leader === '') return {};
  // Probe if the addresses differ, because a leader behind a published port is dialed at another address.
  return { leader, isLeader: leader === connection.address || (await probeLeadership(connection)) };
}

/** Removes the address from an error message, because the status output already prints it before the message. */
function withoutAddress(message: string, address: string): string {
  for (const start of [`cannot connect to ${address}: `, `${address}: `]) {
    if (message.startsWith(start)) return message.slice(start.length);
  }
  return message;
}
