/**
 * Whether one member can apply entries that shrink or delete a database (design rules, "Shrinking databases").
 *
 * Every dqlite-node release can, and a C member that sends no feature word cannot. The other C versions send the same Raft
 * messages whether they can or not, so the host probes such a member over the client protocol.
 */

import { isDqliteNode } from './features.ts';

/** The delay before a probe that got no response is retried. */
const RETRY_MS = 5000;

export class ShrinkSupport {
  /** The last known answer, or undefined if there is none yet. It is kept while the member is down. */
  canShrink: boolean | undefined = undefined;
  /** What the member's replies have shown since its connection was last lost. */
  #sender: 'dqlite-node' | 'old C' | 'any C' | undefined = undefined;
  #pendingProbe: number | undefined = undefined;
  #nextProbeMs = Infinity;

  recordFeatures(features: bigint | undefined): void {
    const c = features === undefined ? 'old C' : 'any C';
    const sender = isDqliteNode(features) ? 'dqlite-node' : c;
    // The word itself may change at any time, because cowsql reports its disk space in it.
    if (sender === this.#sender) return;
    this.#sender = sender;
    this.#pendingProbe = undefined;
    this.canShrink = sender === 'any C' ? undefined : sender === 'dqlite-node';
    this.#nextProbeMs = sender === 'any C' ? -Infinity : Infinity;
  }

  /** The member may restart as another version, so the result of a pending probe proves nothing. */
  connectionLost(): void {
    this.#sender = undefined;
    this.#pendingProbe = undefined;
  }

  isProbeDue(nowMs: number): boolean {
    return this.#pendingProbe === undefined && nowMs >= this.#nextProbeMs;
  }

  probeStarted(probe: number): void {
    this.#pendingProbe = probe;
  }

  /** Ignores a stale result. A member that did not respond counts as unable until a retry succeeds. */
  probeFinished(probe: number, canShrink: boolean | undefined, nowMs: number): void {
    if (probe !== this.#pendingProbe) return;
    this.#pendingProbe = undefined;
    this.canShrink = canShrink === true;
    this.#nextProbeMs = canShrink === undefined ? nowMs + RETRY_MS : Infinity;
  }
}
