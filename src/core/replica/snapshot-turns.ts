/** Staggers the members' snapshots, so that a quorum is free of them (design rules, "Snapshots"). */

import type { LogIndex, RaftEntry } from '../raft/index.ts';

/** All members restart the cycle at the same entries, so that one that has started later falls into step. */
const RESTART_EVERY_ENTRIES = 2 ** 17;

export class SnapshotTurns {
  readonly #cycleBytes: number;
  /** The bytes of entry data since the cycle last restarted. */
  #position = 0;
  #term: RaftEntry['term'] | undefined = undefined;

  /** Each member gets one turn in every `cycleBytes` of log. */
  constructor(cycleBytes: number) {
    this.#cycleBytes = cycleBytes;
  }

  /** Counts the entries that end at `last`. Returns whether they reach the turn of the member with this rank, from 0 to `count - 1`. */
  advance(entries: readonly RaftEntry[], last: LogIndex, rank: number, count: number): boolean {
    const turnsSoFar = (): number => Math.floor(this.#position / this.#cycleBytes + rank / count);
    let isTurn = false;
    let index = last - entries.length;
    for (const { term, data } of entries) {
      if (++index % RESTART_EVERY_ENTRIES === 0 || term !== this.#term) this.#position = 0;
      this.#term = term;
      const before = turnsSoFar();
      this.#position += data.length;
      isTurn ||= turnsSoFar() > before;
    }
    return isTurn;
  }
}
