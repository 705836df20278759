/** Gets read evidence from the node on this machine, so that the leader can skip its probe (design rules, "Read evidence"). */

import type { Clock } from '../base/host/types.ts';
import type { ReadEvidence } from '../protocol/wire/index.ts';

/** If a question is unanswered for this long, all waiting reads take the probe. */
const MAX_WAIT_MS = 2;
/** This many late answers in a row suggest a busy event loop, on which asking takes longer than a probe. */
const MAX_LATE_ANSWERS = 3;
/** How long reads skip a node that has no evidence, or that keeps answering late. */
const PAUSE_MS = 250;

/** Asks the node. The node must compute its answer after the call. A rejection counts as no evidence. */
export type AskForEvidence = () => Promise<ReadEvidence | undefined>;

type WaitingRead = (evidence: ReadEvidence | undefined) => void;

export class EvidenceSampler {
  /** The node's address. A read that is sent to this node needs no evidence from it. */
  readonly address: string;
  readonly #clock: Clock;
  readonly #ask: AskForEvidence;
  /** The reads that began after the pending question was sent, so that they must not use its answer. */
  readonly #nextReads: WaitingRead[] = [];
  #isAsking = false;
  #pausedUntilMs = -Infinity;
  #lateAnswers = 0;

  constructor(clock: Clock, address: string, ask: AskForEvidence) {
    this.#clock = clock;
    this.address = address;
    this.#ask = ask;
  }

  /** Resolves with evidence that the node gave after this call, if any. Returns undefined if asking is not worthwhile now. */
  sample(): Promise<ReadEvidence | undefined> | undefined {
    if (this.#clock.monotonicMs() < this.#pausedUntilMs) return undefined;
    return new Promise(resolve => {
      this.#nextReads.push(resolve);
      if (!this.#isAsking) void this.#serveReads();
    });
  }

  async #serveReads(): Promise<void> {
    this.#isAsking = true;
    while (this.#nextReads.length > 0) await this.#askFor(this.#nextReads.splice(0));
    this.#isAsking = false;
  }

  async #askFor(reads: readonly WaitingRead[]): Promise<void> {
    const clock = this.#clock;
    const startMs = clock.monotonicMs();
    let isAnswered = false;
    const giveUp = (): void => {
      if (isAnswered) return;
      this.#pausedUntilMs = Infinity;
      for (const resolve of [...reads, ...this.#nextReads.splice(0)]) resolve(undefined);
    };
    // Node.js runs timers before it polls for messages. Defer, so that an answer that has already arrived still counts.
    const timer = clock.setTimer(MAX_WAIT_MS, () => clock.defer(giveUp), true);
    const evidence = await this.#ask().catch(() => undefined);
    isAnswered = true;
    timer.cancel();
    const nowMs = clock.monotonicMs();
    this.#lateAnswers = nowMs - startMs > MAX_WAIT_MS ? this.#lateAnswers + 1 : 0;
    const isWorthwhile = evidence !== undefined && this.#lateAnswers < MAX_LATE_ANSWERS;
    this.#pausedUntilMs = isWorthwhile ? -Infinity : nowMs + PAUSE_MS;
    for (const resolve of reads) resolve(evidence);
  }
}
