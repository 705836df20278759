/**
 * Keeps Hrana streams between HTTP requests. The client identifies its stream by a baton, which changes with each
 * response. A baton starts with the id of the node that holds the stream, so that other nodes can forward the request.
 * The baton also records the stream's state. Any node can replace a stateless stream with a new one.
 */

import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import type { Clock, Timer } from '../../../base/host/types.ts';
import { SharedLimit } from '../../../base/lib/shared-limit.ts';
import { HttpFailure } from '../failure.ts';
import { WRITE_IDLE_TIMEOUT_MS, type HranaStream } from './requests.ts';
import type { StreamLoss, StreamState } from './loss.ts';

/** How long an idle stream is kept. A stream in a write transaction uses `WRITE_IDLE_TIMEOUT_MS` instead. */
const IDLE_TIMEOUT_MS = 10_000;
const MAX_STREAMS = 10_000;
/** How many expired batons are remembered, so that their clients get an accurate error. */
const MAX_EXPIRED_BATONS = 10_000;
/** Precedes the state in a baton. */
const FAILED_COMMIT_FLAG = '-commitfailed';
/** These batons follow a stream that ended after a failed COMMIT. They name no node, so any node opens a new stream. */
const ENDED_BATON = `0.0${FAILED_COMMIT_FLAG}-none.0`;
const ROLLED_BACK_BATON = `0.0${FAILED_COMMIT_FLAG}-transaction.0`;

/** The baton of a stream that is kept for the next request. The current request must call `release` at its end. */
export interface IssuedBaton {
  readonly baton: string;
  release(): void;
}

interface IdleStream {
  readonly stream: HranaStream;
  readonly database: string;
  /** Interrupts the request that is still using the stream. */
  readonly interrupt: () => void;
  timer: Timer | undefined;
  /** Wakes the next request, if it is waiting for the stream to be released. */
  onReleased: (() => void) | undefined;
}

export class StreamRegistry {
  readonly #nodePrefix: string;
  readonly #clock: Clock;
  readonly #signingKey = randomBytes(32);
  readonly #idleStreams = new Map<string, IdleStream>();
  readonly #expiredBatons = new Map<string, StreamState>();
  readonly #limit = new SharedLimit(MAX_STREAMS);
  #lastSequence = 0;

  constructor(node: bigint, clock: Clock) {
    this.#nodePrefix = node.toString(36);
    this.#clock = clock;
  }

  /** Throws HttpFailure if a new stream would exceed the limit. */
  checkStreamLimit({ hasRun, user }: HranaStream): void {
    if (!hasRun && !this.#limit.admits(user, this.#idleStreams.size)) {
      throw new HttpFailure('LIMIT', `too many open streams on this node: the limit is ${MAX_STREAMS}`, 503);
    }
  }

  /** Keeps a stream and returns its baton. `interrupt` is called if the client sends the baton back before `release`. */
  issueBaton(stream: HranaStream, database: string, state: StreamState, interrupt: () => void): IssuedBaton {
    const flag = stream.hasFailedCommit ? FAILED_COMMIT_FLAG : '';
    const name = `${this.#nodePrefix}.${(++this.#lastSequence).toString(36)}${flag}-${state}`;
    const baton = `${name}.${this.#sign(name)}`;
    const kept: IdleStream = { stream, database, interrupt, timer: undefined, onReleased: undefined };
    this.#idleStreams.set(baton, kept);
    this.#limit.take(stream.user);
    const release = (): void => {
      // The next request has already claimed the stream, or the node is stopping.
      if (!this.#idleStreams.has(baton)) return kept.onReleased?.();
      const idleMs = stream.ownsWriteLock ? WRITE_IDLE_TIMEOUT_MS : IDLE_TIMEOUT_MS;
      kept.timer = this.#clock.setTimer(idleMs, () => this.#expire(baton, stream));
    };
    return { baton, release };
  }

  #expire(baton: string, stream: HranaStream): void {
    this.#idleStreams.delete(baton);
    this.#limit.release(stream.user);
    this.#expiredBatons.set(baton, stream.state);
    for (const oldest of this.#expiredBatons.keys()) {
      if (this.#expiredBatons.size <= MAX_EXPIRED_BATONS) break;
      this.#expiredBatons.delete(oldest);
    }
    stream.close();
  }

  /**
   * Resolves with the baton's stream, or with a StreamLoss if this node does not have it. Each baton can be used once.
   * `user`: the required owner of the stream; undefined if permissions are not enforced. Rejects with HttpFailure.
   */
  async redeemBaton(baton: string, database: string, user?: string): Promise<HranaStream | StreamLoss> {
    const kept = this.#idleStreams.get(baton);
    if (kept === undefined) return this.#lossOf(baton);
    const { stream, timer } = kept;
    if (kept.database !== database) throw new HttpFailure('BATON_INVALID', 'the baton belongs to another database');
    if (user !== undefined && user !== stream.user) {
      throw new HttpFailure('BATON_INVALID', 'the baton belongs to another client', 403);
    }
    this.#idleStreams.delete(baton);
    this.#limit.release(stream.user);
    if (timer !== undefined) timer.cancel();
    else {
      // The previous request is still streaming a cursor, so interrupt it and wait for it to release the stream.
      await new Promise<void>(resolve => {
        kept.onReleased = resolve;
        kept.interrupt();
      });
    }
    stream.resume();
    return stream;
  }

  #lossOf(baton: string): StreamLoss {
    if (baton === ROLLED_BACK_BATON) return remoteStreamLoss(baton, CLOSED_AFTER_COMMIT_MESSAGE);
    const [node = '', number = '', signature = ''] = baton.split('.');
    const expected = Buffer.from(this.#sign(`${node}.${number}`));
    const given = Buffer.from(signature);
    // The signature also fails for batons from before a restart, because the node then has a new key.
    if (given.length !== expected.length || !timingSafeEqual(given, expected))
      return remoteStreamLoss(baton, UNKNOWN_BATON_MESSAGE);
    const state = this.#expiredBatons.get(baton);
    if (state === undefined) return { failure: batonReusedError(), state: batonState(baton), wasBatonUsed: true };
    this.#expiredBatons.delete(baton);
    return { failure: idleExpiredError(), state, wasBatonUsed: false };
  }

  close(): void {
    for (const { stream, timer } of this.#idleStreams.values()) {
      timer?.cancel();
      stream.close();
    }
    this.#idleStreams.clear();
  }

  #sign(name: string): string {
    return createHmac('sha256', this.#signingKey).update(name).digest('base64url').slice(0, 22);
  }
}

const UNKNOWN_BATON_MESSAGE = 'the baton does not match any stream on this node: any open transaction was rolled back';

const CLOSED_AFTER_COMMIT_MESSAGE =
  'the stream was closed after a failed COMMIT, so its transaction was rolled back: send ROLLBACK, then retry the whole transaction';

const idleExpiredError = (): HttpFailure => {
  const limits = `${WRITE_IDLE_TIMEOUT_MS / 1000} s in a write transaction, otherwise ${IDLE_TIMEOUT_MS / 1000} s`;
  return new HttpFailure(
    'STREAM_EXPIRED',
    `the stream expired after being idle (limit: ${limits}): any open transaction was rolled back`,
  );
};

/** The error for a reused baton. It does not claim that the stream was lost: it may be open, or closed after a COMMIT. */
const batonReusedError = (): HttpFailure =>
  new HttpFailure(
    'BATON_REUSED',
    'the baton was already used, so this request was not executed: the response to the request that first used the baton reports the outcome',
  );

/** Describes the loss of a stream whose node is unreachable or does not have the stream. */
export const remoteStreamLoss = (baton: string, message: string, status?: number): StreamLoss => ({
  failure: new HttpFailure('STREAM_EXPIRED', message, status),
  state: batonState(baton),
  wasBatonUsed: false,
});

/** Returns the stream's state when the baton was issued. */
function batonState(baton: string): StreamState {
  const state = /^[^.]*\.[^.]*-([a-z]+)\./.exec(baton)?.[1];
  return state === 'none' || state === 'transaction' ? state : 'settings';
}

/**
 * Returns the baton for a stream that has ended, normally null. The `libsql` package closes its stream along with COMMIT, so
 * a failed COMMIT must reach its next stream. If the COMMIT left the transaction open, that stream treats it as lost.
 */
export function finalBaton({ hasFailedCommit, isAutocommit }: HranaStream): string | null {
  if (!hasFailedCommit) return null;
  return isAutocommit ? ENDED_BATON : ROLLED_BACK_BATON;
}

/** Returns whether a baton was issued after a failed COMMIT. A forged one gains only a ROLLBACK that has no effect. */
export const followsFailedCommit = (baton: unknown): boolean =>
  typeof baton === 'string' && baton.split('.')[1]?.includes(FAILED_COMMIT_FLAG) === true;

/** Returns the id of the node that holds a baton's stream, or undefined if the baton is malformed. */
export function batonNodeId(baton: string): bigint | undefined {
  const [node] = baton.split('.');
  if (node === undefined || !/^[0-9a-z]{1,13}$/.test(node)) return undefined;
  let id = 0n;
  for (const digit of node) id = id * 36n + BigInt(parseInt(digit, 36));
  return id;
}
