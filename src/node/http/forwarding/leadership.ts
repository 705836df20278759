/** Runs requests on the leader, locally or by forwarding them. Retries requests that had no effect. */

import { isBytes } from '../../../base/lib/bytes.ts';
import { sleep, type Clock, type Net, type Timer } from '../../../base/host/index.ts';
import { SqlError, type Engine } from '../../../core/engine/index.ts';
import type { RaftPeer } from '../../../core/raft/index.ts';
import { endResponse, sendHead, type HttpExchange } from '../exchange.ts';
import {
  uploadInterruptedError,
  LeaderLost,
  MisdirectedRequest,
  HttpFailure,
  failureOf,
  outcomeUnknownError,
} from '../failure.ts';
import { consumeHopHeaders, MemberAgent, sendToMember, type Body } from './member-agent.ts';

export interface LeadershipNode {
  readonly id: bigint;
  readonly engine: Engine;
  readonly clock: Clock;
  readonly net: Net;
  /** Returns the leader, if this node knows one. */
  leader(): RaftPeer | undefined;
  /** Whether the leader has said that this node is not a member. */
  isRemoved(): boolean;
}

/** Work that only the leader can do. */
export interface LeaderTask {
  /** The request body, which is needed to forward the request to the leader. A stream can be forwarded only once. */
  readonly body: Body;
  /** Does the work locally. Rejects with MisdirectedRequest if this node is not the leader and nothing was executed. */
  readonly runLocally: () => Promise<void>;
  /** Whether the request may be retried if the leader fails while running it. */
  readonly isRetryable: () => boolean;
  /** Whether the request has an idempotency key. */
  readonly hasKey?: boolean;
  /** Whether the work stops when its client disconnects, even if it writes. A read always stops. */
  readonly isCancelable?: boolean;
  /** How long to wait for a leader. */
  readonly limitMs?: number;
}

export const NO_BODY: Omit<LeaderTask, 'runLocally'> = { body: new Uint8Array(0), isRetryable: () => true };

/** How long a request waits for a leader by default. */
const LEADER_WAIT_MS = 10_000;
const RETRY_MS = 50;
/** Once a new leader is known, how long a forwarded request keeps waiting for the old one, whose machine may be down. */
const OLD_LEADER_GRACE_MS = 1000;

const noLeaderError = (): HttpFailure =>
  new HttpFailure('NO_LEADER', 'the cluster has no leader: a majority of the voters must be running', 503);

const removedError = (): HttpFailure =>
  new HttpFailure('NO_LEADER', 'this node was removed from its cluster: send the request to a member', 503);

export class LeaderRouter {
  readonly #node: LeadershipNode;
  readonly #agent: MemberAgent;

  constructor(node: LeadershipNode) {
    this.#node = node;
    this.#agent = new MemberAgent(node);
  }

  /**
   * Resolves with 'here' if this node is the leader and is ready, otherwise with the leader. Waits up to `limitMs` for
   * a leader. Rejects with MisdirectedRequest if the request was forwarded and this node is not the leader, so that the
   * forwarding member looks up the leader itself.
   */
  async findLeader(isForwarded: boolean, limitMs: number = LEADER_WAIT_MS): Promise<'here' | RaftPeer> {
    const { clock, engine, id } = this.#node;
    const endMs = clock.monotonicMs() + limitMs;
    for (;;) {
      const leader = this.#node.leader();
      if (leader?.id === id) {
        await new Promise<void>(resolve => engine.whenReady(resolve));
        if (engine.isLeading) return 'here';
      } else if (isForwarded) {
        throw new MisdirectedRequest();
      } else if (leader !== undefined) {
        return leader;
      } else if (this.#node.isRemoved()) {
        throw removedError();
      }
      if (clock.monotonicMs() > endMs) throw noLeaderError();
      await sleep(clock, RETRY_MS);
    }
  }

  /**
   * Does the work locally if this node is the leader, otherwise forwards the request. Retries a request that had no
   * effect. If the leader fails, retries only a read (once) or a request with an idempotency key.
   */
  async run(exchange: HttpExchange, work: LeaderTask): Promise<void> {
    const outcome = work.hasKey === true ? new OutcomeTracker() : undefined;
    try {
      await this.#runWithRetries(exchange, work, outcome);
    } catch (error) {
      throw outcome === undefined ? error : outcome.finalError(error);
    }
  }

  async #runWithRetries(exchange: HttpExchange, work: LeaderTask, outcome: OutcomeTracker | undefined): Promise<void> {
    const { body, runLocally, isRetryable, limitMs = LEADER_WAIT_MS } = work;
    const { clock } = this.#node;
    let endMs = clock.monotonicMs() + limitMs;
    let hasRetried = false;
    const isCancelable = (): boolean => work.isCancelable ?? (work.hasKey !== true && isRetryable());
    while (!exchange.response.destroyed) {
      const leader = await this.findLeader(exchange.isForwarded, endMs - clock.monotonicMs());
      try {
        if (leader === 'here') return await runLocally();
        if (await this.forward(exchange, leader.address, body, outcome, isCancelable)) return;
      } catch (error) {
        const isUnknown = outcome?.recordError(error) === true;
        if (error instanceof LeaderLost) {
          if (hasRetried || !isRetryable()) throw error;
          hasRetried = true;
          endMs = clock.monotonicMs() + limitMs;
        } else if (!(error instanceof MisdirectedRequest || isUnknown) || exchange.isForwarded) throw error;
      }
      if (!isBytes(body) && body.readableDidRead) throw uploadInterruptedError();
      if (clock.monotonicMs() > endMs) throw noLeaderError();
      await sleep(clock, RETRY_MS);
    }
  }

  /** Forwards a request and its response. Resolves with false if it had no effect. Rejects with LeaderLost if the outcome is unknown. */
  async forward(
    exchange: HttpExchange,
    address: string,
    body: Body,
    outcome?: OutcomeTracker,
    isCancelable?: () => boolean,
  ): Promise<boolean> {
    const { response } = exchange;
    const controller = new AbortController();
    const watch = this.#abortOnNewLeader(address, controller);
    // The leader stops the work when its connection closes. Work that is not cancelable continues without its client.
    const onClose = (): void => {
      if (isCancelable?.() === true) controller.abort();
    };
    response.once('close', onClose);
    const sent = sendToMember(this.#agent, address, exchange, body, controller.signal);
    const answer = await sent.finally(() => {
      watch.cancel();
      response.off('close', onClose);
    });
    if (answer === undefined) return false;
    if (response.destroyed) {
      answer.destroy();
      return true;
    }
    const { statusCode = 502, headers } = answer;
    const failure = outcome?.errorForStatus(statusCode);
    if (failure !== undefined) {
      answer.destroy();
      throw failure;
    }
    sendHead(exchange, statusCode, consumeHopHeaders(exchange, headers));
    answer.pipe(response, { end: false });
    answer.once('end', () => endResponse(exchange));
    await new Promise<void>(resolve => {
      response.once('close', () => {
        answer.destroy();
        resolve();
      });
      answer.once('error', () => response.destroy());
    });
    return true;
  }

  close(): void {
    this.#agent.destroy();
  }

  /** Aborts a forwarded request once a leader other than `address` has been known for `OLD_LEADER_GRACE_MS`. */
  #abortOnNewLeader(address: string, replaced: AbortController): Timer {
    let wasReplaced = false;
    const check = (): void => {
      const leader = this.#node.leader();
      const isReplaced = leader !== undefined && leader.address !== address;
      if (isReplaced && wasReplaced) return replaced.abort();
      wasReplaced = isReplaced;
      timer = this.#node.clock.setTimer(OLD_LEADER_GRACE_MS, check);
    };
    let timer = this.#node.clock.setTimer(OLD_LEADER_GRACE_MS, check);
    return { cancel: () => timer.cancel() };
  }
}

const OUTCOME_UNKNOWN_ERROR = outcomeUnknownError('the leader changed');
/** The statuses that settle the outcome: the key is stored for this request (200) or for a different one (422). */
const CONCLUSIVE_STATUSES = [200, 422];

/**
 * Remembers that an attempt with an idempotency key may have taken effect. If the retry then fails, the client must get
 * OUTCOME_UNKNOWN, because any other error implies that nothing was written.
 */
class OutcomeTracker {
  #mayHaveCommitted = false;

  /** Records the error of an attempt. Returns whether that error leaves the outcome unknown. */
  recordError(error: unknown): boolean {
    const isUnknown = isExpectedError(error) && failureOf(error).code === OUTCOME_UNKNOWN_ERROR.code;
    this.#mayHaveCommitted ||= isUnknown;
    return isUnknown;
  }

  /** Returns the error that replaces a leader's response with this status, or undefined to pass the response on. */
  errorForStatus(status: number): HttpFailure | undefined {
    if (status === OUTCOME_UNKNOWN_ERROR.status) return OUTCOME_UNKNOWN_ERROR;
    // Do not return OUTCOME_UNKNOWN here, which would trigger another retry. `finalError` converts this error to it.
    return this.#isInconclusive(status) ? new HttpFailure('RETRY_FAILED', `status ${status}`, status) : undefined;
  }

  /** Returns the error that the client gets after the last attempt. */
  finalError(error: unknown): unknown {
    if (!isExpectedError(error)) return error;
    const { status, message } = failureOf(error);
    return this.#isInconclusive(status)
      ? outcomeUnknownError(`the leader changed, and the retry failed (${message})`)
      : error;
  }

  #isInconclusive(status: number): boolean {
    return this.#mayHaveCommitted && status !== OUTCOME_UNKNOWN_ERROR.status && !CONCLUSIVE_STATUSES.includes(status);
  }
}

const isExpectedError = (error: unknown): boolean => error instanceof HttpFailure || error instanceof SqlError;
