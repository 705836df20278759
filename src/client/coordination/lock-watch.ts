/**
 * The waiter's side of a lock: measures the silence, which is the time since the owner's last renewal (design rules,
 * "Locks"). A client's calls share the measurement and store it in the table, so waiting time accumulates across calls
 * and processes. Only durations are stored, never timestamps.
 */

import type { Clock, Timer } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { CallOptions } from '../types.ts';
import { isTransient } from './helper-table.ts';
import { claimAfterMs, parseLeaseMs, LEASE_FRACTIONS, type LockRow, type LockState } from './lock-table.ts';

/** Node's timers can fire a millisecond early. */
const TIMER_SLACK_MS = 2;

/** The state of a held lock when this client last read it. */
interface ObservedLock extends LockState {
  readonly leaseMs: number;
  /** The monotonic time since which the owner is known not to have renewed. */
  readonly silentSinceMs: number;
}

export class LockWatch {
  readonly row: LockRow;
  readonly #clock: Clock;
  #observed: ObservedLock | undefined = undefined;
  #isRecordingSilence = false;
  #timer: Timer | undefined = undefined;

  constructor(row: LockRow, clock: Clock) {
    this.row = row;
    this.#clock = clock;
  }

  /** Reads the lock, and stores the owner's silence when due. `leaseMs` applies if the owner id contains no lease duration. */
  async poll(leaseMs: number, options: CallOptions): Promise<LockState | undefined> {
    const observed = await this.#read(leaseMs, options);
    if (observed === undefined || this.hasExpired(observed)) return observed;
    const silentMs = this.#silentMs(observed);
    const isDue =
      silentMs === claimAfterMs(observed.leaseMs) ||
      silentMs - observed.silentMs >= LEASE_FRACTIONS.step * observed.leaseMs;
    try {
      return isDue && (await this.#recordSilence(observed, options)) ? await this.#read(leaseMs, options) : observed;
    } catch (error) {
      // Ignore a failed write, because the owner may still release the lock. After expiry, ignore only transient errors.
      const isOverdue = this.#clock.monotonicMs() - observed.silentSinceMs >= observed.leaseMs;
      if (!(error instanceof DqliteError) || (isOverdue && !isTransient(error))) throw error;
      return observed;
    }
  }

  /** Returns whether the lease described by `state` has expired. */
  hasExpired(state: LockState): boolean {
    const observed = this.#observed;
    return observed !== undefined && isSameRenewal(observed, state) && this.#silentMs(observed) >= observed.leaseMs;
  }

  /** Stores the silence and schedules the claim, so that a later call can take the lock once it expires. Never rejects. */
  async stopWaiting(): Promise<void> {
    const observed = this.#observed;
    if (observed === undefined) return;
    const { leaseMs, silentSinceMs, silentMs } = observed;
    const options = { timeoutMs: leaseMs };
    this.stop();
    if (silentMs < claimAfterMs(leaseMs)) {
      const delayMs = Math.max(0, silentSinceMs + claimAfterMs(leaseMs) - this.#clock.monotonicMs()) + TIMER_SLACK_MS;
      this.#timer = this.#clock.setTimer(delayMs, () => void this.poll(leaseMs, options).catch(() => {}));
    }
    await this.#recordSilence(observed, options).catch(() => {});
  }

  stop(): void {
    this.#timer?.cancel();
  }

  async #read(defaultLeaseMs: number, options: CallOptions): Promise<ObservedLock | undefined> {
    const state = await this.row.read(options);
    if (state === undefined) return (this.#observed = undefined);
    // Use the time after the read, because the state may have been written while the read was in flight.
    const sinceMs = this.#clock.monotonicMs() - state.silentMs;
    const leaseMs = parseLeaseMs(state.owner) ?? defaultLeaseMs;
    const last = this.#observed;
    // The owner keeps the lock until it reads a claim, so restart the measurement when a claim first appears.
    const isNewClaim =
      last !== undefined && last.silentMs < claimAfterMs(leaseMs) && state.silentMs >= claimAfterMs(leaseMs);
    const continues = last !== undefined && isSameRenewal(last, state) && !isNewClaim;
    return (this.#observed = {
      ...state,
      leaseMs,
      silentSinceMs: continues ? Math.min(last.silentSinceMs, sinceMs) : sinceMs,
    });
  }

  #silentMs({ silentSinceMs, silentMs, leaseMs }: ObservedLock): number {
    const limitMs = silentMs < claimAfterMs(leaseMs) ? claimAfterMs(leaseMs) : Infinity;
    return Math.min(Math.floor(this.#clock.monotonicMs() - silentSinceMs), limitMs);
  }

  /** Stores how long the owner has been silent. Returns false if there was nothing new to store. */
  async #recordSilence(observed: ObservedLock, options: CallOptions): Promise<boolean> {
    const silentMs = this.#silentMs(observed);
    if (this.#isRecordingSilence || silentMs <= observed.silentMs) return false;
    this.#isRecordingSilence = true;
    try {
      await this.row.recordSilence({ ...observed, silentMs }, options);
      return true;
    } finally {
      this.#isRecordingSilence = false;
    }
  }
}

const isSameRenewal = (a: LockState, b: LockState): boolean => a.owner === b.owner && a.renewals === b.renewals;
