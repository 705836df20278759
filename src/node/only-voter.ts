/** Leaves another member as the only voter when this node stops, so that the cluster stays available (design rules, "Stopping the only voter"). */

import { sleep } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { fetchReport } from '../client/cluster/index.ts';
import { LeaderAccess } from '../client/internal.ts';
import { leadershipRank, voters, type RaftServer } from '../core/raft/index.ts';
import { HANDOVER_GRACE_MS, type Replica } from '../core/replica/index.ts';
import type { NodeParts } from './directory/open-directory.ts';
import { timingOf } from './options.ts';

/** A standby is a candidate only if it has responded within this time, or within two heartbeats if that is longer. */
const MAX_SILENCE_MS = 1000;
/** The node keeps its vote unless a standby is ready within this time, which leaves enough to complete the handover. */
const READY_TIMEOUT_MS = 1250;
/** The time limit of the whole handover. */
const TIMEOUT_MS = 2000;
const POLL_MS = 2;

/** Resolves within `TIMEOUT_MS`, when the standby leads or the attempt has failed. */
export async function handOverOnlyVote(parts: NodeParts, replica: Replica): Promise<void> {
  const { host, raft, engine, logger } = parts;
  const startMs = host.clock.monotonicMs();
  const readyMs = startMs + READY_TIMEOUT_MS;
  const candidates = await findCandidates(parts, readyMs);
  if (candidates.length === 0) return;
  const isDrained = await engine.drain(HANDOVER_GRACE_MS, readyMs - host.clock.monotonicMs());
  const successor = isDrained ? await findFirst(candidates, server => isReady(parts, server, readyMs)) : undefined;
  if (successor !== undefined) replica.guardedStep({ kind: 'transferVote', target: successor.id });
  if (successor === undefined || raft.isOnlyVoter) {
    engine.handoverEnded();
    logger.info({ error: 'no standby is ready to take over' }, 'this node stops, and keeps its vote');
  } else if (await waitUntil(parts, startMs + TIMEOUT_MS, () => raft.leader?.id === successor.id)) {
    logger.info({ successor: String(successor.id) }, 'another node votes in place of this one, which stops');
  } else {
    logger.warn({ successor: successor.address }, 'the standby has not confirmed that it has taken over the vote');
  }
}

/**
 * Makes this node a standby if it is one of two voters, and the other one leads. Resolves within `TIMEOUT_MS`, with whether it
 * has become one.
 */
export async function giveUpSecondVote(parts: NodeParts): Promise<boolean> {
  const { host, raft, logger } = parts;
  const endMs = host.clock.monotonicMs() + TIMEOUT_MS;
  const pair = voters(raft.configuration);
  const peer = pair.find(({ id }) => id === raft.leader?.id && id !== raft.id);
  if (pair.length !== 2 || peer === undefined || !pair.some(({ id }) => id === raft.id)) return false;
  let error = 'the other voter does not manage roles, is stopping, or does not respond';
  if (await isWilling(parts, peer, endMs)) {
    try {
      const { cluster } = new LeaderAccess(host, [peer.address]);
      await cluster.assign(raft.id, 'standby', { timeoutMs: Math.max(1, Math.ceil(endMs - host.clock.monotonicMs())) });
      logger.info({ voter: peer.address }, 'this node stops as a standby, and the other node is the only voter');
      return true;
    } catch (failure) {
      if (!(failure instanceof DqliteError)) throw failure;
      error = failure.message;
    }
  }
  logger.info({ error }, 'this node stops, and keeps its vote');
  return false;
}

/** A standby that has just restarted serves its application before the leader's link reconnects, so this waits for that link. */
async function findCandidates(parts: NodeParts, endMs: number): Promise<RaftServer[]> {
  const standbys = parts.raft.configuration.servers.filter(({ role }) => role === 'standby');
  const candidates = (): RaftServer[] => standbys.filter(server => isCandidate(parts, server));
  if (candidates().length > 0) return candidates();
  const running = await findFirst(standbys, server => isWilling(parts, server, endMs));
  if (running !== undefined) await waitUntil(parts, endMs, () => candidates().length > 0);
  return candidates();
}

function isCandidate({ options, host, raft }: NodeParts, { id }: RaftServer): boolean {
  const progress = raft.progress?.get(id);
  if (progress?.isDqliteNode !== true || !progress.isVersionKnown) return false;
  const maxSilenceMs = Math.max(MAX_SILENCE_MS, 2 * timingOf(options).heartbeatMs);
  return leadershipRank(progress) === 0 && host.clock.monotonicMs() - progress.lastReplyMs < maxSilenceMs;
}

/** Checks all servers concurrently, and resolves with the first that passes. */
function findFirst(
  servers: readonly RaftServer[],
  check: (server: RaftServer) => Promise<boolean>,
): Promise<RaftServer | undefined> {
  return new Promise((resolve, reject) => {
    const checks = servers.map(async server => {
      if (await check(server)) resolve(server);
    });
    Promise.all(checks).then(() => resolve(undefined), reject);
  });
}

/** Whether a standby has the whole log by `endMs`, and is then willing to take over. */
async function isReady(parts: NodeParts, server: RaftServer, endMs: number): Promise<boolean> {
  const { raft } = parts;
  const isCurrent = (): boolean => raft.progress?.get(server.id)?.match === raft.log.lastIndex;
  return (await waitUntil(parts, endMs, isCurrent)) && isWilling(parts, server, endMs);
}

/** Whether a member is running, manages roles, and is not stopping. */
async function isWilling({ host }: NodeParts, { id, address }: RaftServer, endMs: number): Promise<boolean> {
  try {
    const report = await fetchReport(host, address, Math.max(1, Math.ceil(endMs - host.clock.monotonicMs())));
    return report?.id === id && report.roles !== undefined && report.isStopping !== true;
  } catch (error) {
    if (error instanceof DqliteError) return false;
    throw error;
  }
}

async function waitUntil({ host: { clock } }: NodeParts, endMs: number, condition: () => boolean): Promise<boolean> {
  while (!condition()) {
    if (clock.monotonicMs() >= endMs) return false;
    await sleep(clock, POLL_MS, true);
  }
  return true;
}
