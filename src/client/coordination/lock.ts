/** Distributed locks, each held by one application instance at a time (design rules, "Locks"). */

import { sleepUnlessAborted, waitAtMost } from '../../base/host/index.ts';
import { jitteredDelayMs } from '../../base/lib/backoff.ts';
import { encodeHex } from '../../base/lib/bytes.ts';
import { abortError, DqliteError } from '../../base/lib/errors.ts';
import type { ClientHost } from '../host.ts';
import { isTransient } from './helper-table.ts';
import { LockLease } from './lock-lease.ts';
import { LockRow, ownerId, LEASE_FRACTIONS, type LockConnections, type LockState } from './lock-table.ts';
import { LockWatch } from './lock-watch.ts';

export interface LockOptions {
  /** Cancels the wait for the lock, and aborts the signal passed to `work`. */
  readonly signal?: AbortSignal | undefined;
  /** How long the lock outlives a crashed or partitioned owner, from 100 ms to one day. Default 15 s. */
  readonly leaseMs?: number | undefined;
}

const DEFAULT_LEASE_MS = 15_000;
/** A shorter lease would leave an owner on a busy machine no time to renew it. */
const MIN_LEASE_MS = 100;
const MAX_LEASE_MS = 86_400_000;
const BACKOFF = { firstMs: 20, maxMs: 250 };
/** How long a failed or aborted call waits for its cleanup writes. The process may exit as soon as the call rejects. */
const CLEANUP_TIMEOUT_MS = 200;
/** The maximum number of `LockWatch` objects per client. After an eviction, waiting resumes from the stored silence. */
const MAX_WATCHES = 1000;

/** Tracks a client's calls that hold or are waiting for a lock. */
export class LockManager {
  readonly #host: ClientHost;
  readonly #connections: LockConnections;
  /** The watch of each lock, by name, from least to most recently used. */
  readonly #watches = new Map<string, LockWatch>();
  /** For each call, a promise that resolves when it has ended. */
  readonly #calls = new Map<AbortController, Promise<unknown>>();

  constructor(host: ClientHost, connections: LockConnections) {
    this.#host = host;
    this.#connections = connections;
  }

  /** Runs `work` while no other instance has the lock. */
  async run<T>(
    name: string,
    work: (signal: AbortSignal) => Promise<T>,
    { signal, leaseMs = DEFAULT_LEASE_MS }: LockOptions = {},
  ): Promise<T> {
    if (!(leaseMs >= MIN_LEASE_MS && leaseMs <= MAX_LEASE_MS)) {
      throw new DqliteError(
        'USAGE',
        `leaseMs must be between ${MIN_LEASE_MS} and ${MAX_LEASE_MS} (one day), not ${leaseMs}`,
      );
    }
    const call = new AbortController();
    const abort = (): void => call.abort(signal!.reason instanceof DqliteError ? signal!.reason : abortError(signal!));
    if (signal?.aborted === true) abort();
    signal?.addEventListener('abort', abort, { once: true });
    const running = this.#acquireAndRun(name, work, Math.ceil(leaseMs), call.signal);
    this.#calls.set(call, Promise.allSettled([running]));
    try {
      return await running;
    } finally {
      signal?.removeEventListener('abort', abort);
      this.#calls.delete(call);
    }
  }

  async #acquireAndRun<T>(
    name: string,
    work: (signal: AbortSignal) => Promise<T>,
    leaseMs: number,
    signal: AbortSignal,
  ): Promise<T> {
    signal.throwIfAborted();
    const lease = await new LockAcquisition(this.#host, this.#watchFor(name), leaseMs, signal).run();
    signal.addEventListener('abort', () => lease.abort(signal.reason), { once: true });
    try {
      signal.throwIfAborted();
      return await work(lease.signal);
    } finally {
      await lease.release();
    }
  }

  #watchFor(name: string): LockWatch {
    const watches = this.#watches;
    const watch = watches.get(name) ?? new LockWatch(new LockRow(this.#connections, name), this.#host.clock);
    watches.delete(name);
    watches.set(name, watch);
    if (watches.size > MAX_WATCHES) watches.delete(watches.keys().next().value!);
    return watch;
  }

  /** Aborts all calls, and waits up to `timeoutMs` for them to release their locks. */
  async close(timeoutMs: number): Promise<void> {
    for (const call of this.#calls.keys()) call.abort(new DqliteError('CLOSED', 'the client was closed'));
    await waitAtMost(this.#host.clock, timeoutMs, Promise.all(this.#calls.values()));
    for (const watch of this.#watches.values()) watch.stop();
  }
}

/** One call's attempt to acquire a lock. */
class LockAcquisition {
  readonly #host: ClientHost;
  readonly #watch: LockWatch;
  readonly #leaseMs: number;
  readonly #signal: AbortSignal;
  /** The owner id of this call's last attempt, if that attempt may have succeeded. */
  #owner: string | undefined = undefined;

  constructor(host: ClientHost, watch: LockWatch, leaseMs: number, signal: AbortSignal) {
    this.#host = host;
    this.#watch = watch;
    this.#leaseMs = leaseMs;
    this.#signal = signal;
  }

  async run(): Promise<LockLease> {
    const signal = this.#signal;
    const watch = this.#watch;
    try {
      for (let attempt = 0; ; attempt++) {
        const lease = await this.#tryOnce();
        if (lease !== undefined) return lease;
        // Without jitter, every poll can coincide with callers that take the lock at a fixed rate.
        await sleepUnlessAborted(
          this.#host.clock,
          jitteredDelayMs(BACKOFF, attempt, this.#host.random.uint32()),
          signal,
        );
        signal.throwIfAborted();
      }
    } catch (error) {
      const released = this.#owner === undefined ? undefined : watch.row.release(this.#owner);
      await waitAtMost(this.#host.clock, CLEANUP_TIMEOUT_MS, Promise.all([released, watch.stopWaiting()]));
      throw signal.aborted ? signal.reason : error;
    }
  }

  async #tryOnce(): Promise<LockLease | undefined> {
    const { clock } = this.#host;
    const watch = this.#watch;
    // Read before writing, because a write could queue behind one of the owner's long transactions.
    const state = await watch.poll(this.#leaseMs, { signal: this.#signal });
    const isOwner = state !== undefined && state.owner === this.#owner;
    if (!isOwner && state !== undefined && !watch.hasExpired(state)) return undefined;
    const sentMs = clock.monotonicMs();
    if (!(await this.#acquireOrRenew(state, isOwner))) return undefined;
    // Give up on this attempt if a slow write has used up most of the lease. The next attempt renews the lease.
    if (clock.monotonicMs() - sentMs > (LEASE_FRACTIONS.afterRenewal - LEASE_FRACTIONS.renewal) * this.#leaseMs)
      return undefined;
    return new LockLease(watch.row, clock, this.#owner!, this.#leaseMs, sentMs);
  }

  /** Acquires or renews the lock. Returns true only if the write is known to have succeeded. */
  async #acquireOrRenew(state: LockState | undefined, isOwner: boolean): Promise<boolean> {
    const { row } = this.#watch;
    const options = { signal: this.#signal };
    // Use a new owner id for each attempt. A reused id could repeat an earlier row, which waiters would mistake for silence.
    const owner = isOwner ? this.#owner! : ownerId(uniqueId(this.#host), this.#leaseMs);
    this.#owner = owner;
    try {
      if (await (isOwner ? row.renew(owner, options) : row.tryAcquire(owner, state, options))) return true;
      this.#owner = undefined;
    } catch (error) {
      if (!(error instanceof DqliteError) || !isTransient(error)) throw error;
    }
    return false;
  }
}

function uniqueId({ random }: ClientHost): string {
  const bytes = new Uint8Array(16);
  random.fill(bytes);
  return encodeHex(bytes);
}
