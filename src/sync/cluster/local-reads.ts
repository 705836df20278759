/** Reads outside of transactions, on the replica in this process. It can be missing or behind, and commits can invalidate a read. */

import { OVERTAKEN, type LocalConnection } from './local-connection.ts';
import type { NodeThread } from './node-thread.ts';
import { behind, busy } from './refusals.ts';

const MAX_ATTEMPTS = 10;

const unlessOvertaken = <T>(found: T | typeof OVERTAKEN): T | undefined => (found === OVERTAKEN ? undefined : found);

export class LocalReads {
  readonly #thread: NodeThread;
  readonly #id: number;
  readonly #near: LocalConnection;

  /** `id`: of the opened database. */
  constructor(thread: NodeThread, id: number, near: LocalConnection) {
    this.#thread = thread;
    this.#id = id;
    this.#near = near;
  }

  /** Whether the replica may lack something that the application has written. */
  get #isBehind(): boolean {
    return this.#thread.isBehind(this.#id);
  }

  /** Reads in this thread. Returns undefined if the leader must run the read. `mustBeHere`: it cannot. */
  read<T>(read: () => T | typeof OVERTAKEN | undefined, mustBeHere: boolean): T | undefined {
    if (this.#thread.isInTransaction(this.#id)) return undefined;
    if (this.#near.isReading) return unlessOvertaken(read());
    if (mustBeHere && (this.#isBehind || !this.#near.isHere)) this.#getCopy();
    if (this.#isBehind && !mustBeHere) return undefined;
    let found = read();
    // The copy may have come since the last read.
    if (found === undefined && !this.#isBehind && !this.#near.isHere) {
      this.#getCopy();
      found = read();
    }
    if (found === undefined) return undefined;
    if (found !== OVERTAKEN && !this.#isBehind) return found;
    return mustBeHere ? this.withoutWriters(read) : undefined;
  }

  /** Makes sure that this thread can read, if there can be a copy in this process. */
  #getCopy(): void {
    this.#thread.call('copy', this.#id);
    if (this.#near.isHere) return;
    this.#near.reopen();
    // An answer of the thread shows that it has got the new channel.
    this.#thread.call('copy', this.#id);
  }

  /** The leader cannot run each read, and commits overtake long ones here. So other writers wait for this one. */
  withoutWriters<T>(read: () => T | typeof OVERTAKEN | undefined): T | undefined {
    if (this.#thread.isInTransaction(this.#id)) return undefined;
    if (this.#near.isReading) return unlessOvertaken(read());
    this.#thread.call('hold', this.#id);
    try {
      // Commits that were on their way may still come.
      for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
        const found = this.#isBehind ? OVERTAKEN : read();
        if (found !== OVERTAKEN) return found;
      }
      throw this.#isBehind ? behind(this.#thread.isLeaderOld) : busy('others write too much for this read: try again');
    } finally {
      this.#thread.call('resume', this.#id);
    }
  }
}
