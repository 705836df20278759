/** Implements what the change feed needs from the node (`FeedNode`). */

import { FeedRetentionNotifier, fetchCommitIndex } from '../client/cluster/index.ts';
import type { FeedNode } from '../core/feed/index.ts';
import { messageOf } from '../base/lib/errors.ts';
import type { Replica } from '../core/replica/index.ts';
import type { NodeParts } from './directory/open-directory.ts';
import { receivesLog } from './gateway-node.ts';
import { archiveOf, timingOf } from './options.ts';
import { HistoryThread } from './history-thread.ts';

/** A replay from the archive fails if its worker thread returns nothing for this long. */
const REPLAY_TIMEOUT_MS = 30_000;

export function asFeedNode(parts: NodeParts, replica: Replica): FeedNode {
  const { options, host, raft, engine, logger } = parts;
  const archive = archiveOf(options);
  // Use a dedicated thread, because the one for historical queries restarts for each new restore point.
  const replayThread = archive && new HistoryThread(parts, replica.identity, archive);
  /** Asks other members to retain changes. */
  let notices: FeedRetentionNotifier | undefined;
  return {
    engine,
    clock: host.clock,
    electionTimeoutMs: timingOf(options).electionTimeoutMs,
    clusterId: () => replica.identity.id,
    appliedIndex: () => replica.appliedIndex,
    termAt: index => raft.log.termAt(index),
    oldestTerm: () => raft.log.termAt(raft.log.firstIndex - 1) ?? raft.log.termAt(raft.log.firstIndex),
    readArchive:
      replayThread &&
      (task =>
        replayThread.replay(task, REPLAY_TIMEOUT_MS).catch((error: unknown) => {
          logger.info(
            { database: task.database, reason: messageOf(error) },
            'a change feed could not resume from the archive, and is reset',
          );
          throw error;
        })),
    close: () => {
      replayThread?.close();
      void notices?.send([], []);
    },
    whenApplied: listener => replica.whenApplied(listener),
    leaderCommit: () => {
      if (raft.role === 'leader') return engine.isLeading ? raft.commitIndex : undefined;
      const { leader, commitIndex, reportedCommit } = raft;
      return leader === undefined || reportedCommit === undefined ? undefined : Math.max(commitIndex, reportedCommit);
    },
    fetchCommitIndex: async () => {
      const { role, leader, commitIndex } = raft;
      if (role === 'leader')
        return new Promise(resolve =>
          engine.whenSendable(error => resolve(error === undefined ? commitIndex : undefined)),
        );
      return leader && fetchCommitIndex(host, leader);
    },
    receivesLog: () => receivesLog(raft, raft.id),
    addLocalReader: () => replica.addLocalReader(),
    askToRetain: async keys => {
      const isOther = (id: bigint): boolean => keys.length > 0 && id !== raft.id && receivesLog(raft, id);
      const addresses = raft.committedConfiguration.servers
        .filter(({ id }) => isOther(id))
        .map(({ address }) => address);
      if (addresses.length > 0) notices ??= new FeedRetentionNotifier(host);
      await notices?.send(addresses, keys);
    },
  };
}
