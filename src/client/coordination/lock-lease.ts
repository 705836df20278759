/** The owner's side of a lock: renews the lease, and aborts a signal before expiry (design rules, "Locks"). */

import type { Clock, Timer } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_READONLY_FROZEN } from '../../base/lib/sqlite-codes.ts';
import { claimAfterMs, LEASE_FRACTIONS, type LockRow } from './lock-table.ts';

const RETRY_MS = 20;
/** The pause between retries of a release, and their timeout. A longer attempt would delay `close()` and the process's exit. */
const RELEASE_RETRY_MS = 300;

const LEASE_BY_SIGNAL = new WeakMap<AbortSignal, LockLease>();

/** Calls `listener` with the time for which the lock is still guaranteed, immediately and after each change. */
export function watchLease(signal: AbortSignal, listener: (leftMs: number) => void): void {
  LEASE_BY_SIGNAL.get(signal)!.watch(listener);
}

export class LockLease {
  readonly #row: LockRow;
  readonly #clock: Clock;
  readonly #owner: string;
  readonly #leaseMs: number;
  readonly #controller = new AbortController();
  readonly #timers = new Map<'expiry' | 'renewal' | 'read', Timer>();
  /** The monotonic time before which no other instance can acquire the lock. */
  #expiryMs = -Infinity;
  #renewedAtMs: number;
  #isDone = false;
  #expiryListener: ((leftMs: number) => void) | undefined = undefined;

  /** `sentMs` is the send time of the write that acquired or renewed the lock. */
  constructor(row: LockRow, clock: Clock, owner: string, leaseMs: number, sentMs: number) {
    this.#row = row;
    this.#clock = clock;
    this.#owner = owner;
    this.#leaseMs = leaseMs;
    this.#renewedAtMs = sentMs;
    this.#onRenewed(sentMs);
    LEASE_BY_SIGNAL.set(this.signal, this);
  }

  /** Aborted before another instance can acquire the lock. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  watch(listener: (leftMs: number) => void): void {
    this.#expiryListener = listener;
    this.#notifyListener();
  }

  #notifyListener(): void {
    this.#expiryListener?.(this.#isDone ? 0 : this.#expiryMs - this.#clock.monotonicMs());
  }

  /** Stops renewing, and aborts the signal. */
  abort(reason: unknown): void {
    if (this.#isDone) return;
    this.#stop();
    this.#controller.abort(reason);
  }

  release(): Promise<void> {
    this.#stop();
    return this.#releaseRow();
  }

  /** Behind a long write, retries in the background. Otherwise the next owner would wait for the whole lease. */
  async #releaseRow(timeoutMs?: number): Promise<void> {
    if ((await this.#row.release(this.#owner, { timeoutMs })) === 'busy')
      this.#clock.setTimer(RELEASE_RETRY_MS, () => void this.#releaseRow(RELEASE_RETRY_MS));
  }

  #stop(): void {
    this.#isDone = true;
    this.#notifyListener();
    for (const timer of this.#timers.values()) timer.cancel();
  }

  #onRenewed(sentMs: number): void {
    this.#renewedAtMs = sentMs;
    this.#extendUntil(sentMs + LEASE_FRACTIONS.afterRenewal * this.#leaseMs);
    this.#schedule('renewal', sentMs + LEASE_FRACTIONS.renewal * this.#leaseMs, () => void this.#renew());
    this.#schedule('read', sentMs + LEASE_FRACTIONS.claim * this.#leaseMs, () => void this.#extendByRead());
  }

  #extendUntil(untilMs: number): void {
    if (untilMs <= this.#expiryMs) return;
    this.#expiryMs = untilMs;
    this.#notifyListener();
    this.#schedule('expiry', untilMs, () => {
      const silentMs = Math.round(this.#clock.monotonicMs() - this.#renewedAtMs);
      this.#abortAsLost(`it could not be renewed for ${silentMs} ms`);
    });
  }

  async #renew(): Promise<void> {
    const sentMs = this.#clock.monotonicMs();
    const isOwner = await this.#row.renew(this.#owner, { timeoutMs: this.#leaseMs / 3 }).catch((error: unknown) => {
      // Reads must not extend this lease: waiters store their claims in a copy of the database on another cluster.
      if (error instanceof DqliteError && error.sqliteCode === SQLITE_READONLY_FROZEN)
        this.#abortAsLost('its database is frozen', { cause: error });
    });
    if (isOwner === true) this.#onRenewed(sentMs);
    else if (isOwner === false) this.#abortAsLost('another instance now holds it');
    else this.#schedule('renewal', this.#clock.monotonicMs() + RETRY_MS, () => void this.#renew());
  }

  /** Extends the lease if a read finds no claim. This is safe: a long write that blocks renewals blocks claims too. */
  async #extendByRead(): Promise<void> {
    const sentMs = this.#clock.monotonicMs();
    this.#schedule('read', sentMs + LEASE_FRACTIONS.step * this.#leaseMs, () => void this.#extendByRead());
    const state = await this.#row.read({ timeoutMs: this.#leaseMs / 3 }).catch(() => 'failed' as const);
    if (state === 'failed') return;
    if (state?.owner !== this.#owner) this.#abortAsLost('another instance now holds it');
    else if (state.silentMs < claimAfterMs(this.#leaseMs))
      this.#extendUntil(sentMs + LEASE_FRACTIONS.afterRead * this.#leaseMs);
  }

  #abortAsLost(reason: string, options?: { readonly cause: unknown }): void {
    this.abort(new DqliteError('ABORTED', `the lock "${this.#row.name}" was lost: ${reason}`, options));
  }

  #schedule(purpose: 'expiry' | 'renewal' | 'read', timeMs: number, action: () => void): void {
    this.#timers.get(purpose)?.cancel();
    if (this.#isDone) return;
    this.#timers.set(purpose, this.#clock.setTimer(Math.max(0, timeMs - this.#clock.monotonicMs()), action));
  }
}
