/** Helps lagging members catch up from the leader's disk, by sending them old entries or a snapshot. */

import { messageOf } from '../../base/lib/errors.ts';
import type { Peers } from '../peers/index.ts';
import type { RaftEntry, Index, InstallSnapshot, RaftPeer, ServerId } from '../raft/index.ts';
import type { CoreLoop } from './core-loop.ts';

export class CatchUp {
  readonly #loop: CoreLoop;
  readonly #peers: Peers;

  constructor(loop: CoreLoop, peers: Peers) {
    this.#loop = loop;
    this.#peers = peers;
  }

  /** Reads entries for the core, which sends them. */
  async readEntries(peer: ServerId, firstIndex: Index, lastIndex: Index, maxBytes: number): Promise<void> {
    const { log, logger } = this.#loop;
    let entries: readonly RaftEntry[] = [];
    try {
      const { firstIndex: oldest, lastIndex: newest } = log;
      if (firstIndex >= oldest && firstIndex <= newest) {
        entries = await log.readEntries(firstIndex, Math.min(lastIndex, newest), maxBytes);
      }
    } catch (error) {
      logger.warn({ firstIndex, error: messageOf(error) }, 'log entries for a lagging follower could not be read');
    }
    this.#loop.guardedStep({ kind: 'entriesRead', peer, firstIndex, entries });
  }

  async sendSnapshot(to: RaftPeer, message: InstallSnapshot): Promise<void> {
    const { log, logger, raft } = this.#loop;
    try {
      if (log.snapshot?.index !== message.lastIndex) throw new Error('a newer snapshot has replaced it');
      const stream = await log.openSnapshot(raft.progress?.get(to.id)?.acceptsSharedPages);
      try {
        logger.info({ to: to.address, index: message.lastIndex, bytes: stream.size }, 'a snapshot is being sent');
        await this.#peers.sendSnapshot(to, message, stream.size, stream.chunks());
      } finally {
        await stream.close();
      }
      this.#loop.guardedStep({ kind: 'snapshotSent', peer: to.id });
    } catch (error) {
      logger.warn({ to: to.address, error: messageOf(error) }, 'a snapshot could not be sent');
      this.#loop.guardedStep({ kind: 'snapshotNotSent', peer: to.id });
    }
  }
}
