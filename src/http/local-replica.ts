/**
 * Reads on this node's own copy, for requests with `dqlite-reads: local`. The copy must have what the leader had committed
 * by its last message, and the write of the token in `dqlite-seen`. Otherwise the leader runs the read.
 */

import type { IncomingMessage } from 'node:http';
import type { Clock, Timer } from '../host/types.ts';
import type { AppliedIndex } from '../lib/applied-index.ts';
import { formatToken, isForeign, parseToken } from '../lib/read-token.ts';
import { SEEN_HEADER } from './exchange.ts';
import { Failure } from './failure.ts';

/** What the endpoint needs to know of the node's copy. */
export interface CopyState {
  readonly clusterId: string | undefined;
  readonly commitIndex: number;
  readonly applied: AppliedIndex;
  /**
   * The last entry that the leader had committed by its last message; 0 before there was one. Undefined if this node leads,
   * knows no leader, or gets no data.
   */
  readonly leaderCommit: number | undefined;
  /** Must be called when clients begin to read the copy. The returned function must be called at their end. */
  readerCame(): () => void;
}

const READS_HEADER = 'dqlite-reads';
/** A read waits this long for the copy. Then the leader runs it. */
const WAIT_MS = 1000;
/** The leader tells this node of each commit at once until there was no read for this long. */
const IDLE_MS = 10_000;

export class OwnCopy {
  readonly #state: CopyState;
  readonly #clock: Clock;
  #readersGone: (() => void) | undefined = undefined;
  #timer: Timer | undefined = undefined;

  constructor(state: CopyState, clock: Clock) {
    this.#state = state;
    this.#clock = clock;
  }

  /** A token for everything that an answer of this moment can have seen or done. */
  get token(): string {
    return formatToken(this.#state.clusterId, this.#state.commitIndex);
  }

  /** Resolves with whether the copy can serve a read that begins now. */
  async serves({ headers }: IncomingMessage): Promise<boolean> {
    this.#noteReader();
    const { [SEEN_HEADER]: seen } = headers;
    const token = typeof seen === 'string' ? parseToken(seen) : undefined;
    const written = token === undefined || isForeign(token, this.#state.clusterId) ? 0 : token.index;
    const { leaderCommit = 0, applied } = this.#state;
    if (leaderCommit === 0) return false;
    const isApplied = await new Promise<boolean>(done => applied.wait(Math.max(leaderCommit, written), WAIT_MS, done));
    return isApplied && this.#state.leaderCommit !== undefined;
  }

  #noteReader(): void {
    this.#readersGone ??= this.#state.readerCame();
    this.#timer?.cancel();
    this.#timer = this.#clock.setTimer(IDLE_MS, () => this.close());
  }

  close(): void {
    this.#timer?.cancel();
    this.#readersGone?.();
    this.#readersGone = undefined;
  }
}

/** Returns whether the client wants no newer content than this node has. Throws Failure. */
export function wantsCopy({ headers }: IncomingMessage): boolean {
  const { [READS_HEADER]: reads = 'leader' } = headers;
  if (reads === 'local' || reads === 'leader') return reads === 'local';
  throw new Failure('REQUEST_INVALID', `${READS_HEADER} must be local or leader, not ${JSON.stringify(reads)}`);
}
