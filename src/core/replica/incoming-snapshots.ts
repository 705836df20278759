/** Receives snapshots from other members, and keeps them in files until the core installs or discards them. */

import { messageOf } from '../../base/lib/errors.ts';
import type { Finding } from '../../base/lib/finding.ts';
import { omitsSharedPages, type ReceivedSnapshot } from '../log/index.ts';
import type { PeerWarnings, SnapshotReceiver } from '../peers/index.ts';
import { findServer } from '../raft/index.ts';
import type { LogIndex, InstallSnapshot, RaftPeer, PeerSender, Term } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';

/** How long a failure to store a snapshot stays in the findings. A leader retries sooner, unless this node is now a spare. */
const FAILURE_REPORT_MS = 15 * 60_000;

/** The size of a snapshot without databases. */
const EMPTY_SNAPSHOT_BYTES = 16;

interface SnapshotKey {
  readonly index: LogIndex;
  readonly term: Term;
}

export class IncomingSnapshots {
  /** The total since the node started. */
  receivedBytes = 0;
  readonly #loop: RaftLoop;
  readonly #warnings: PeerWarnings;
  readonly #receivedSnapshots: ReceivedSnapshot[] = [];
  readonly #unfinished = new Set<SnapshotKey>();
  /** Whether the core wants the snapshot that was just offered. */
  #isOfferAccepted = false;
  /** The last snapshot that this node could not store. */
  #failure: { readonly index: LogIndex; readonly reason: string; readonly ms: number } | undefined = undefined;

  constructor(loop: RaftLoop, warnings: PeerWarnings) {
    this.#loop = loop;
    this.#warnings = warnings;
  }

  /** Called when a peer begins to send a snapshot. Returns the receiver for its content, or undefined if this node rejects it. */
  offer(from: PeerSender, message: InstallSnapshot, size: number): SnapshotReceiver | undefined {
    const { engine, raft } = this.#loop;
    const isMember = findServer(raft.configuration, from.id) !== undefined;
    if (size <= EMPTY_SNAPSHOT_BYTES && engine.hasContent && !isMember) {
      const reason = "it is not a member, and its snapshot contains none of this node's databases";
      this.#warnings.warn(String(from.id), reason);
      return undefined;
    }
    this.#isOfferAccepted = false;
    this.#loop.guardedStep({ kind: 'snapshotOffered', from, message });
    if (!this.#isOfferAccepted) return undefined;
    const fields = { from: from.address, index: message.lastIndex, bytes: size };
    this.#loop.logger.info(fields, 'a snapshot is being received');
    return this.#receive(from, message, size);
  }

  /** Reports a snapshot that could not be stored, until the log catches up or `FAILURE_REPORT_MS` has passed. */
  get findings(): Finding[] {
    if (this.#failure === undefined || this.#loop.log.lastIndex >= this.#failure.index) return [];
    if (this.#loop.clock.monotonicMs() - this.#failure.ms > FAILURE_REPORT_MS) return [];
    const message = `this node cannot catch up, because it could not store the leader's snapshot: ${this.#failure.reason}`;
    return [{ kind: 'snapshot-not-stored', severity: 'problem', message }];
  }

  /** Whether a snapshot that precedes this entry is being received, or waits for the core's decision. */
  hasAnyBefore(end: LogIndex): boolean {
    const received = this.#receivedSnapshots.map(({ snapshot }) => snapshot);
    return [...this.#unfinished, ...received].some(({ index }) => index < end);
  }

  /** Called by the loop, during `offer`, if the core wants the snapshot. */
  accept(): void {
    this.#isOfferAccepted = true;
  }

  #receive(from: RaftPeer, message: InstallSnapshot, size: number): SnapshotReceiver {
    const { lastIndex, lastTerm, configuration, configurationIndex } = message;
    const meta = { index: lastIndex, term: lastTerm, configuration, configurationIndex };
    const { log, logger } = this.#loop;
    let file: Promise<ReceivedSnapshot> | undefined;
    // Create the file on the first chunk, whose first byte shows whether the snapshot must go to the page file.
    const fileFor = (start: Uint8Array): Promise<ReceivedSnapshot> =>
      (file ??= log.receiveSnapshot(meta, size, { isShared: omitsSharedPages(start), checksSpace: true }));
    let isOver = false;
    this.#unfinished.add(meta);
    const giveUp = (error: unknown): void => {
      if (isOver) return;
      isOver = true;
      this.#unfinished.delete(meta);
      if (error !== undefined) {
        const fields = { from: from.address, index: lastIndex, error: messageOf(error) };
        logger.warn(fields, 'a snapshot could not be received');
        this.#failure = { index: lastIndex, reason: fields.error, ms: this.#loop.clock.monotonicMs() };
      }
      void file?.then(received => received.discard()).catch(() => {});
      this.#loop.guardedStep({ kind: 'snapshotNotReceived', from, message });
    };
    return {
      push: async bytes => {
        if (isOver || bytes.length === 0) return;
        try {
          this.receivedBytes += bytes.length;
          await (await fileFor(bytes)).push(bytes);
          if (!isOver) this.#loop.guardedStep({ kind: 'snapshotProgress', from });
        } catch (error) {
          giveUp(error);
        }
      },
      finish: async () => {
        if (isOver) return;
        this.#loop.guardedStep({ kind: 'snapshotSyncing', from });
        try {
          const received = await fileFor(new Uint8Array(0));
          await received.finish();
          isOver = true;
          this.#unfinished.delete(meta);
          this.#receivedSnapshots.push(received);
          this.#loop.guardedStep({ kind: 'snapshotReceived', from, message });
        } catch (error) {
          giveUp(error);
        }
      },
      abandon: () => giveUp(undefined),
    };
  }

  /** Hands a fully received snapshot to the caller, which must install or discard it. */
  take({ index, term }: SnapshotKey): ReceivedSnapshot | undefined {
    const position = this.#receivedSnapshots.findIndex(
      ({ snapshot }) => snapshot.index === index && snapshot.term === term,
    );
    return position === -1 ? undefined : this.#receivedSnapshots.splice(position, 1)[0];
  }

  async discard(key: SnapshotKey): Promise<void> {
    try {
      await this.take(key)?.discard();
    } catch (error) {
      this.#loop.logger.warn({ error: messageOf(error) }, 'a discarded snapshot could not be removed');
    }
  }
}
