/**
 * Runs an application while this machine holds its lease (design rules, "Application leases"). It reaches the operating
 * system only through the host and `start`, so the simulator can run it.
 */

import type { ClientHost } from '../../client/internal.ts';
import type { Logger, Timer } from '../../base/host/index.ts';
import {
  formatEpoch,
  truncateTexts,
  type Concern,
  type LeaseResponse,
  type LeaseTimeouts,
  type MachineSetup,
  type MachineState,
  type LeaseRenewal,
} from '../../protocol/lease/index.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_AUTH, SQLITE_MISUSE, SQLITE_PERM } from '../../base/lib/sqlite-codes.ts';
import { LeaseClient } from './lease-client.ts';

export interface ProcessExit {
  /** The exit code, as a shell reports it. */
  readonly code: number;
  /** A description, such as "exited with code 1". */
  readonly text: string;
  /** Whether a restart would fail in the same way. */
  readonly isFinal?: boolean;
}

/** One run of the application, from its start to its exit. */
export interface ApplicationInstance {
  /** Resolves when the instance accepts connections. */
  readonly serving: Promise<void>;
  /** Resolves when all processes of the instance have exited. Never rejects. */
  readonly ended: Promise<ProcessExit>;
  /** Asks the instance to exit, and kills it if it takes too long. */
  stop(): void;
  kill(): void;
  /** Ensures that the instance is killed after `ms`, even if the supervisor hangs. Replaces the previous deadline. */
  killAfter(ms: number): void;
}

export interface SupervisorOptions {
  readonly host: ClientHost;
  readonly logger: Logger;
  readonly times: LeaseTimeouts;
  readonly application: string;
  /** The address of this machine's node. */
  readonly address: string;
  /** The address at which other machines reach this machine's `--listen` port. */
  readonly listen: string | undefined;
  readonly files?: string | undefined;
  readonly setup?: () => MachineSetup;
  readonly isEverywhere: boolean;
  /** The maximum number of consecutive restarts. One more failure ends the supervisor. */
  readonly maxRestarts: number;
  /** Returns the address of the leader that this machine's node follows. */
  readonly leader: () => string | undefined;
  /** Starts the application. `epoch` is undefined if the application runs on every machine. */
  readonly start: (epoch: string | undefined) => ApplicationInstance;
  /** The address where the application must listen. Used only in messages. */
  readonly target?: string | undefined;
  /** Returns the version that is running, or that would start. */
  readonly version?: (isRunning: boolean) => string | undefined;
  /** Whether a tool is waiting to change files before the next start. Used only in messages. */
  readonly isRepairing?: () => boolean;
  /** The initial concerns. See `setConcerns`. */
  readonly concerns?: readonly Concern[];
  /** Called whenever `state` or `lease` may have changed. */
  readonly onChange: () => void;
}

/** An application that has run for this long is not in a crash loop. */
const STABLE_RUN_MS = 60_000;
const BACKOFF = { firstMs: 1000, maxMs: 30_000 };
/** The shorter renewal interval while there is no leader or no lease holder. It speeds up failover. */
const FAST_RENEW_MS = 25;
/** How long after a lease holder was last seen `FAST_RENEW_MS` still applies. */
const FAST_RENEW_PERIOD_MS = 10_000;
/** The SQLite error codes that retrying cannot fix. They require an operator. */
const FATAL_CODES: readonly unknown[] = [SQLITE_MISUSE, SQLITE_PERM, SQLITE_AUTH];

interface RunningInstance {
  readonly epoch: number;
  readonly instance: ApplicationInstance;
  readonly startMs: number;
  state: 'starting' | 'running' | 'stopping';
  /** The time at which the instance is killed unless the lease is renewed. */
  deadlineMs: number;
  timer: Timer | undefined;
}

export class Supervisor {
  /** The latest lease state received from a leader. */
  lease: LeaseResponse | undefined = undefined;
  /** Resolves with the application's last exit once it will not restart. Rejects if the cluster rejects the application. */
  readonly finished: Promise<ProcessExit | undefined>;
  readonly #options: SupervisorOptions;
  readonly #clock: ClientHost['clock'];
  readonly #leaseClient: LeaseClient;
  readonly #id: string;
  #running: RunningInstance | undefined = undefined;
  #releasedEpoch = 0;
  #wantsNextEpoch = false;
  /** Failures since the last stable run on this machine. */
  #failureCount = 0;
  #lastFailure: string | undefined = undefined;
  #concerns: readonly Concern[];
  #backoffEndMs = -Infinity;
  #isLeaving = false;
  /** The application's final exit, with which `finished` resolves. */
  #finalExit: ProcessExit | undefined = undefined;
  #isClosed = false;
  /** The last time that a leader reported a live lease holder. */
  #holderSeenMs: number;
  #lastWarning = '';
  #wake: () => void = () => {};
  #resolveFinished: (exit: ProcessExit | undefined) => void = () => {};

  constructor(options: SupervisorOptions) {
    const { host, leader, times } = options;
    this.#options = options;
    this.#concerns = options.concerns ?? [];
    this.#clock = host.clock;
    this.#leaseClient = new LeaseClient(host, leader, times.expireMs);
    this.#id = [host.random.uint32(), host.random.uint32()].map(half => half.toString(16).padStart(8, '0')).join('');
    this.#holderSeenMs = host.clock.monotonicMs();
    this.finished = new Promise((resolve, reject) => {
      this.#resolveFinished = resolve;
      this.#renewUntilClosed()
        .finally(() => this.#leaseClient.close())
        .catch(reject);
    });
  }

  get state(): MachineState {
    if (this.#running !== undefined) return this.#running.state;
    if (this.#isLeaving) return 'leaving';
    return this.#blockingReason !== undefined || this.#clock.monotonicMs() < this.#backoffEndMs ? 'backoff' : 'standby';
  }

  get #blockingReason(): string | undefined {
    return this.#concerns.find(({ severity }) => severity === 'obstacle')?.message;
  }

  /** A warning to report during startup. It names the port, because a wrong `--to` looks like a slow start. */
  get #startupConcerns(): Concern[] {
    const { target } = this.#options;
    if (target === undefined || this.state !== 'starting') return [];
    return [
      { severity: 'warning', message: `it is starting, and the supervisor is waiting for it at ${target} (--to)` },
    ];
  }

  /** Replaces this machine's concerns. An `obstacle` kills the application, because it may be losing writes. */
  setConcerns(concerns: readonly Concern[]): void {
    this.#concerns = concerns;
    if (this.#blockingReason !== undefined) this.#kill();
    this.#notifyChange();
  }

  /** Ends the backoff, so that this machine gets the lease soon. Returns false if the application runs, or cannot run here. */
  seekLease(): boolean {
    const isRunning = this.lease?.machines.some(({ state }) => state === 'running') === true;
    if (isRunning || this.#isLeaving || this.#blockingReason !== undefined) return false;
    if (this.state === 'backoff') {
      this.#backoffEndMs = -Infinity;
      this.#notifyChange();
    }
    return true;
  }

  /** Stops the application and releases the lease. The supervisor keeps updating `lease` until `close` is called. */
  leave(): void {
    this.#isLeaving = true;
    this.#stop();
    this.#notifyChange();
  }

  /** Kills the application if it is still running, and stops sending renewals to the leader. */
  close(): void {
    this.#isClosed = true;
    this.#kill();
    this.#wake();
  }

  async #renewUntilClosed(): Promise<void> {
    const { renewMs, expireMs } = this.#options.times;
    let leftMs: number | undefined;
    while (!this.#isClosed) {
      const { state } = this;
      const isAnswered = await this.#renew();
      const nowMs = this.#clock.monotonicMs();
      if (state === 'leaving') {
        leftMs ??= nowMs;
        // Finish once the lease is released, or after `expireMs`: a leader will then notice that this process has exited.
        if (this.lease?.isHolder !== true || nowMs - leftMs > expireMs) this.#resolveFinished(this.#finalExit);
      }
      if (this.state !== state) continue;
      const isSettled = isAnswered && (this.lease!.isEverywhere || this.#hasLiveHolder);
      if (isSettled) this.#holderSeenMs = nowMs;
      const pauseMs = isSettled || nowMs - this.#holderSeenMs > FAST_RENEW_PERIOD_MS ? renewMs : FAST_RENEW_MS;
      await new Promise<void>(resolve => {
        this.#wake = resolve;
        this.#clock.setTimer(pauseMs, resolve, true);
      });
    }
  }

  get #hasLiveHolder(): boolean {
    const { active, machines } = this.lease!;
    return machines.some(({ address, state }) => address === active && (state === 'starting' || state === 'running'));
  }

  /** Sends one lease renewal. Resolves with whether a leader answered. */
  async #renew(): Promise<boolean> {
    const { application, address, listen, files, isEverywhere, times } = this.#options;
    const failure = this.#blockingReason === undefined ? this.#lastFailure : `is ${this.#blockingReason}`;
    const version = this.#options.version?.(this.#running !== undefined);
    const renewal: LeaseRenewal = {
      ...{ kind: 'renew', application, address, listen, files, isEverywhere, supervisor: this.#id },
      ...{
        state: this.state,
        released: this.#releasedEpoch,
        stays: this.#wantsNextEpoch,
        setup: this.#options.setup?.(),
      },
      ...truncateTexts({ failure, version, concerns: [...this.#concerns, ...this.#startupConcerns] }),
    };
    const sentMs = this.#clock.monotonicMs();
    let lease: LeaseResponse;
    try {
      lease = await this.#leaseClient.request(renewal);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      if (error.code === 'UNSUPPORTED' || FATAL_CODES.includes(error.sqliteCode)) this.#onRejected(error);
      else if (sentMs - this.#holderSeenMs > times.giveUpMs) this.#warn(error.message);
      return false;
    }
    // Ignore an older epoch, which comes from a deposed leader.
    if (this.#isClosed || lease.epoch < (this.lease?.epoch ?? 0)) return false;
    if (lease.obstacle === undefined) this.#lastWarning = '';
    else
      this.#onRejected(new DqliteError('UNSUPPORTED', lease.obstacle, { hint: 'upgrade all voters to dqlite-node' }));
    this.lease = lease;
    this.#applyLease(lease, sentMs + times.giveUpMs);
    this.#options.onChange();
    return true;
  }

  /** Throws if no lease was ever received. Later it only warns, because exiting could cost the cluster a voter. */
  #onRejected(error: DqliteError): void {
    if (this.lease === undefined) throw error;
    this.#warn(error.message);
  }

  #warn(reason: string): void {
    if (reason !== this.#lastWarning) this.#options.logger.warn({ reason }, 'the application cannot get a lease');
    this.#lastWarning = reason;
  }

  #applyLease({ epoch, isHolder, movingTo }: LeaseResponse, deadlineMs: number): void {
    const running = this.#running;
    if (running !== undefined && running.epoch > this.#releasedEpoch) {
      if (running.epoch !== epoch) return this.#onLeaseLost('another epoch has begun');
      this.#setDeadline(running, deadlineMs);
      if (movingTo !== undefined && movingTo !== this.#options.address) this.#stop();
    } else if (isHolder && epoch > this.#releasedEpoch) {
      if (this.state !== 'standby') this.#releasedEpoch = epoch;
      else if (this.#clock.monotonicMs() < deadlineMs) this.#start(epoch, deadlineMs);
    }
  }

  #start(epoch: number, deadlineMs: number): void {
    const { application, isEverywhere, logger, start } = this.#options;
    if (this.#options.isRepairing?.() === true)
      logger.info({ application, epoch }, 'the application starts after a repair of its files');
    else logger.info({ application, epoch }, 'starting the application');
    const instance = start(isEverywhere ? undefined : formatEpoch({ application, number: epoch }));
    const startMs = this.#clock.monotonicMs();
    const running: RunningInstance = { epoch, instance, startMs, state: 'starting', deadlineMs, timer: undefined };
    this.#running = running;
    this.#setDeadline(running, deadlineMs);
    void instance.serving.then(() => this.#onServing(running));
    void instance.ended.then(exit => this.#onExit(running, exit));
  }

  #setDeadline(running: RunningInstance, deadlineMs: number): void {
    const leftMs = Math.max(0, deadlineMs - this.#clock.monotonicMs());
    running.deadlineMs = deadlineMs;
    running.timer?.cancel();
    if (leftMs < Infinity)
      running.timer = this.#clock.setTimer(leftMs, () => this.#onLeaseLost('it could not be renewed'));
    running.instance.killAfter(leftMs);
  }

  #onServing(running: RunningInstance): void {
    if (this.#running !== running || running.state !== 'starting') return;
    this.#options.logger.info({ epoch: running.epoch }, 'the application is running');
    running.state = 'running';
    if (this.#options.isEverywhere) {
      // With `--all`, the lease only serializes startup migrations. Release it, so that the next machine can start.
      this.#releasedEpoch = running.epoch;
      this.#wantsNextEpoch = false;
      this.#setDeadline(running, Infinity);
    }
    this.#notifyChange();
  }

  #stop(): void {
    const running = this.#running;
    if (running === undefined || running.state === 'stopping') return;
    this.#options.logger.info({ epoch: running.epoch }, 'stopping the application');
    running.state = 'stopping';
    this.#options.onChange();
    running.instance.stop();
  }

  #onLeaseLost(reason: string): void {
    const running = this.#running;
    if (running === undefined) return;
    this.#options.logger.warn({ epoch: running.epoch, reason }, 'the lease is lost: killing the application');
    this.#kill();
    this.#notifyChange();
  }

  #kill(): void {
    const running = this.#running;
    if (running === undefined) return;
    running.timer?.cancel();
    running.state = 'stopping';
    running.instance.kill();
  }

  #onExit({ epoch, startMs, state, deadlineMs, timer }: RunningInstance, exit: ProcessExit): void {
    const nowMs = this.#clock.monotonicMs();
    timer?.cancel();
    this.#running = undefined;
    this.#releasedEpoch = Math.max(this.#releasedEpoch, epoch);
    if (nowMs - startMs >= STABLE_RUN_MS) this.#failureCount = 0;
    const hasExpired = nowMs >= deadlineMs;
    const hasFailed = state !== 'stopping' && !hasExpired;
    // Prefer to restart on this machine, because files next to the database are not replicated.
    this.#wantsNextEpoch = hasExpired || (hasFailed && nowMs - startMs >= STABLE_RUN_MS);
    if (hasFailed) this.#recordFailure(exit, nowMs);
    else this.#options.logger.info({ epoch, exit: exit.text }, 'the application has stopped');
    if (this.#isLeaving) this.#finalExit = exit;
    this.#notifyChange();
  }

  #recordFailure(exit: ProcessExit, nowMs: number): void {
    const { logger, maxRestarts } = this.#options;
    const backoffMs = this.#wantsNextEpoch ? 0 : backoffDelayMs(BACKOFF, this.#failureCount);
    this.#failureCount++;
    this.#lastFailure = exit.text;
    this.#backoffEndMs = nowMs + backoffMs;
    if (exit.isFinal === true || this.#failureCount > maxRestarts) this.#isLeaving = true;
    const next = this.#isLeaving ? {} : { backoffMs };
    logger.error({ exit: exit.text, failures: this.#failureCount, ...next }, 'the application has ended unexpectedly');
  }

  #notifyChange(): void {
    this.#options.onChange();
    this.#wake();
  }
}
