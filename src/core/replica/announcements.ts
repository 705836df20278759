/**
 * Announces each commit at once to followers whose local replicas clients read (design rules, "Local reads"). Other
 * followers learn the commit index from the next entries or the next heartbeat.
 */

import type { RaftLoop } from './raft-loop.ts';

/** How long to delay an announcement. A busy leader sends more entries within this time, and they carry the commit index. */
const ANNOUNCE_DELAY_MS = 1;
/** If the last gap between a commit and the next entry was shorter than this, the leader counts as busy. */
const BUSY_GAP_MS = 0.5;

export class CommitAnnouncer {
  readonly #loop: RaftLoop;
  /** The number of clients that read this node's local replica. */
  #readerCount = 0;
  #isScheduled = false;
  /** The time since which all entries have been committed; undefined while any entry is uncommitted. */
  #idleSinceMs: number | undefined = undefined;
  #lastIdleGapMs = Infinity;

  constructor(loop: RaftLoop) {
    this.#loop = loop;
  }

  get hasLocalReaders(): boolean {
    return this.#readerCount > 0;
  }

  /** Registers a client that reads this node's local replica. Returns a function that unregisters it. */
  addLocalReader(): () => void {
    this.#adjustReaderCount(1);
    return () => this.#adjustReaderCount(-1);
  }

  #adjustReaderCount(change: 1 | -1): void {
    const hadReaders = this.#readerCount > 0;
    this.#readerCount += change;
    const isWanted = this.#readerCount > 0;
    if (isWanted !== hadReaders) this.#loop.guardedStep({ kind: 'wantCommits', isWanted });
  }

  /** Must be called after each step of the core. */
  afterStep(): void {
    const { raft, clock } = this.#loop;
    const isIdle = raft.commitIndex === raft.log.lastIndex;
    if (isIdle) this.#idleSinceMs ??= clock.monotonicMs();
    else if (this.#idleSinceMs !== undefined) {
      this.#lastIdleGapMs = clock.monotonicMs() - this.#idleSinceMs;
      this.#idleSinceMs = undefined;
    }
    if (this.#isScheduled || !raft.hasUnannouncedCommit) return;
    this.#isScheduled = true;
    const index = raft.commitIndex;
    const announce = (): void => {
      this.#isScheduled = false;
      if (!this.#loop.isStopped) this.#loop.guardedStep({ kind: 'announce', index });
    };
    // Defer the announcement, so that the client that wrote gets its response first.
    if (isIdle && this.#lastIdleGapMs >= BUSY_GAP_MS) clock.defer(announce);
    else clock.setTimer(ANNOUNCE_DELAY_MS, announce);
  }
}
