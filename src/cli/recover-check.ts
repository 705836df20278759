/** Checks that a cluster has really lost its quorum, because the members that `recover` removes shut down when they learn of it. */

import { nodejsHost, type Host } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { surveyCluster, type SurveyReply } from '../client/cluster/index.ts';
import { WireConnection } from '../client/internal.ts';

const CONNECT_TIMEOUT_MS = 2000;
const OVERRIDE_HINT = 'For a copy of a directory, add --copy. To skip this check, add --force';

/**
 * Asks the members at `addresses`, and the servers that they name. Resolves with a line about each of those members. Rejects with
 * DqliteError CONFIGURATION if their cluster still works, or if a running member cannot be asked.
 */
export async function checkQuorumIsLost(
  host: Host,
  addresses: readonly string[],
  clusterId: string | undefined,
): Promise<string[]> {
  // A member's address names one server. Expanding it would wait for DNS without a time limit.
  const replies = await surveyCluster({ ...host, serversAt: () => undefined }, addresses, undefined);
  const isForeign = ({ report }: SurveyReply): boolean =>
    clusterId !== undefined && (report?.cluster ?? clusterId) !== clusterId;
  const evidence = evidenceOfQuorum(replies.filter(reply => !isForeign(reply)));
  if (evidence !== undefined) {
    throw new DqliteError('CONFIGURATION', `the cluster has not lost its quorum: ${evidence}. Nothing was changed`, {
      hint:
        'a recovery would shut down the working members and lose their writes. ' +
        `To bring this node back, start it with --join, if necessary with an empty directory. ${OVERRIDE_HINT}`,
    });
  }
  const asked = replies.filter(({ address }) => addresses.includes(address));
  await Promise.all(asked.filter(({ error }) => error !== undefined).map(checkIsDown));
  return asked.map(reply => {
    if (reply.error !== undefined) return `${reply.address} is unreachable: ${reply.error}`;
    return `${reply.address} ${isForeign(reply) ? 'belongs to another cluster' : 'is running without a leader'}`;
  });
}

function evidenceOfQuorum(replies: readonly SurveyReply[]): string | undefined {
  const leading = replies.find(({ isLeader }) => isLeader === true);
  if (leading !== undefined) return `${leading.address} is the leader`;
  // A standby never campaigns, so it can remember a leader that is long gone. In C dqlite, only voters name a leader.
  const voters = replies.filter(reply => isVoter(reply) || reply.report === undefined);
  const following = voters.find(({ leader }) => leader !== undefined);
  if (following !== undefined) return `${following.address} follows the leader ${following.leader}`;
  const running = replies.filter(isVoter);
  for (const { members = [] } of running) {
    const all = members.filter(({ role }) => role === 'voter');
    const up = all.filter(({ id }) => running.some(reply => idOf(reply) === id));
    if (2 * up.length > all.length) return `${up.length} of ${all.length} voters are running, and may elect a leader`;
  }
  return undefined;
}

const idOf = ({ address, report, members }: SurveyReply): bigint | undefined =>
  report?.id ?? members?.find(member => member.address === address)?.id;

const isVoter = (reply: SurveyReply): boolean => reply.members?.find(({ id }) => id === idOf(reply))?.role === 'voter';

/** Connects without TLS, because a failed handshake looks like any other failure to connect. */
async function checkIsDown({ address, error }: SurveyReply): Promise<void> {
  const connection = await WireConnection.open(nodejsHost().net, address, CONNECT_TIMEOUT_MS).catch(() => undefined);
  if (connection === undefined) return;
  connection.close();
  throw new DqliteError(
    'CONFIGURATION',
    `${address} accepts connections, but cannot be asked whether it has a leader (${error}). Nothing was changed`,
    { hint: `stop that node, or pass the --secret-file or --tls-* options of its cluster. ${OVERRIDE_HINT}` },
  );
}
