/** Helps lagging members catch up from the leader's disk, by sending them old entries or a snapshot. */

import { messageOf } from '../../base/lib/errors.ts';
import type { Peers } from '../peers/index.ts';
import type { RaftEntry, InstallSnapshot, RaftPeer, RaftOutput } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';

type ReadEntries = Extract<RaftOutput, { kind: 'readEntries' }>;

/** Reads from disk the entries that a lagging member needs, and passes them to the core, which sends them. */
export async function readOldEntries(
  loop: RaftLoop,
  { peer, firstIndex, lastIndex, maxBytes }: ReadEntries,
): Promise<void> {
  const { log, logger } = loop;
  let entries: readonly RaftEntry[] = [];
  try {
    const { firstIndex: oldest, lastIndex: newest } = log;
    if (firstIndex >= oldest && firstIndex <= newest) {
      entries = await log.readEntries(firstIndex, Math.min(lastIndex, newest), maxBytes);
    }
  } catch (error) {
    logger.warn({ firstIndex, error: messageOf(error) }, 'log entries for a lagging follower could not be read');
  }
  loop.guardedStep({ kind: 'entriesRead', peer, firstIndex, entries });
}

export async function sendSnapshot(
  loop: RaftLoop,
  peers: Peers,
  to: RaftPeer,
  message: InstallSnapshot,
): Promise<void> {
  const { log, logger, raft } = loop;
  // A newer snapshot has replaced this one, which is no failure. The core will send that instead.
  if (log.snapshot?.index !== message.lastIndex) return loop.guardedStep({ kind: 'snapshotNotSent', peer: to.id });
  try {
    const stream = await log.openSnapshot(raft.progress?.get(to.id)?.isDqliteNode);
    try {
      logger.info({ to: to.address, index: message.lastIndex, bytes: stream.size }, 'a snapshot is being sent');
      await peers.sendSnapshot(to, message, stream.size, stream.chunks());
    } finally {
      await stream.close();
    }
    loop.guardedStep({ kind: 'snapshotSent', peer: to.id });
  } catch (error) {
    logger.warn({ to: to.address, error: messageOf(error) }, 'a snapshot could not be sent');
    loop.guardedStep({ kind: 'snapshotNotSent', peer: to.id });
  }
}
