/**
 * Determines whether this node's disk works, from its pending operations and from a periodic test write (design rules,
 * "Slow disks"). The result goes to the core, which sends it to the leader, and to the node's health report.
 */

import { FileError, type BackgroundTasks, type ThreadPoolState } from '../../base/host/index.ts';
import { formatBytes } from '../../base/lib/bytes-text.ts';
import { MIN_FREE_BYTES } from '../../base/lib/disk-limits.ts';
import type { Finding } from '../../base/lib/finding.ts';
import type { PendingOperation } from '../log/index.ts';
import type { DiskState, LogIndex } from '../raft/index.ts';
import type { RaftLoop } from './raft-loop.ts';
import type { SpaceBudget } from './space-budget.ts';

const PROBE_INTERVAL_MS = 10_000;
/** The shorter interval while the disk is slow or faulty. */
const RECHECK_INTERVAL_MS = 1000;
/** An operation hangs after this many election timeouts. A short election timeout says nothing about the disk, hence the minimum. */
const HANG_TIMEOUTS = 1.5;
const MIN_HANG_MS = 4500;
/** The limit for bulk operations, such as the sync of a snapshot, is this many times as long. */
const BULK_FACTOR = 4;
/** Every limit is extended by the time needed to write the queued bytes at this rate (50 MB/s). */
const QUEUED_BYTES_PER_MS = 50_000;
/** A disk is slow if its durable writes take this long, and persistently so after `SLOW_PERIOD_MS`. */
export const SLOW_WRITE_MS = 100;
export const SLOW_PERIOD_MS = 20_000;
/** A node with a slow disk gives way to one whose disk is this many times as fast. */
export const SLOW_FACTOR = 10;
/** A node that gave up leadership avoids it until its disk has worked well for this long. */
const PROBATION_MS = 30_000;
/** Bounds the list of waiting entries while the disk hangs. */
const MAX_LOG_WAITS = 1000;
/** The thread pool explains delays for this long after it was seen computing, because the queued operations must still run. */
const POOL_DRAIN_MS = 3000;
const POOL_REMEDY =
  'run fewer crypto, zlib, file or native addon calls at once, or start Node.js with a larger UV_THREADPOOL_SIZE';
const POOL_BUSY_MESSAGE = `file operations wait for the Node.js thread pool, which is busy with CPU work: ${POOL_REMEDY}`;

export interface DiskMonitorOptions {
  readonly electionTimeoutMs: number;
  readonly tasks: BackgroundTasks;
  readonly samplePool: () => ThreadPoolState;
}

interface DiskFault extends Finding {
  readonly kind: 'thread-pool-busy' | 'disk-unresponsive' | 'disk-failing' | 'disk-full' | 'snapshots-failing';
}

/** Why the node's own writes keep failing; undefined while they work. */
export interface WriteErrors {
  log(): FileError | undefined;
  snapshots(): string | undefined;
}

export class DiskMonitor {
  /** How long an operation may be pending on an otherwise idle disk. */
  readonly hangMs: number;
  /** The most severe current fault. */
  fault: DiskFault | undefined = undefined;
  readonly #loop: RaftLoop;
  readonly #options: DiskMonitorOptions;
  readonly #errors: WriteErrors;
  readonly #space: SpaceBudget;
  #poolState: ThreadPoolState = 'free';
  /** The current period in which CPU work fills the thread pool. */
  #poolBusy: { readonly startMs: number; readonly endMs: number } | undefined = undefined;
  #lastTickMs: number;
  /** A description of the operation that hangs, if any. */
  #hungOperation: string | undefined = undefined;
  /** How long entries have waited for the disk, oldest first. That can span an earlier append, and several operations. */
  #logWaits: { readonly index: LogIndex; ms: number }[] = [];
  #queuedBytes = 0;
  #latencyMs: number | undefined = undefined;
  #lastFastMs: number;
  #probationEndMs = -Infinity;
  /** The probe in progress. The promise never rejects. */
  #probing: Promise<void> | undefined = undefined;
  #lastProbeMs = -Infinity;
  #probeFailure: { readonly error: FileError; readonly isRepeated: boolean } | undefined = undefined;
  #freeBytes = Infinity;

  constructor(loop: RaftLoop, options: DiskMonitorOptions, space: SpaceBudget, errors: WriteErrors) {
    this.#loop = loop;
    this.#options = options;
    this.#errors = errors;
    this.#space = space;
    this.hangMs = Math.max(MIN_HANG_MS, HANG_TIMEOUTS * options.electionTimeoutMs);
    this.#lastTickMs = this.#lastFastMs = loop.clock.monotonicMs();
  }

  get isHung(): boolean {
    return this.#hungOperation !== undefined;
  }

  /** How long the oldest entry that is not durable has waited, beyond the time that the queued bytes need. */
  get stallMs(): number {
    return Math.max(0, Math.round((this.#logWaits[0]?.ms ?? 0) - this.#queuedBytes / QUEUED_BYTES_PER_MS));
  }

  get findings(): Finding[] {
    if (this.fault !== undefined) return [this.fault];
    if (this.#lastTickMs - (this.#poolBusy?.startMs ?? Infinity) >= MIN_HANG_MS)
      return [{ kind: 'thread-pool-busy', severity: 'warning', message: POOL_BUSY_MESSAGE }];
    if (this.#lastTickMs - this.#lastFastMs < SLOW_PERIOD_MS) return [];
    const message = `the disk takes ${this.#latencyMs} ms to sync a write: check its load and its I/O limits`;
    return [{ kind: 'disk-slow', severity: 'warning', message }];
  }

  tick(): void {
    const { clock, log } = this.#loop;
    const nowMs = clock.monotonicMs();
    // A paused process completes no operation either, so one late tick must not reach the limit.
    const intervalMs = Math.min(nowMs - this.#lastTickMs, this.hangMs / 3);
    this.#lastTickMs = nowMs;
    const pending = log.timedFiles.tick(intervalMs);
    this.#findHungOperation(pending, intervalMs);
    log.timedFiles.sampleNextWrite((ms, bytes) => {
      this.#latencyMs = Math.max(1, Math.round(ms - Math.max(bytes, this.#queuedBytes) / QUEUED_BYTES_PER_MS));
    });
    const isSlow = (this.#latencyMs ?? 0) >= SLOW_WRITE_MS;
    if (!isSlow) this.#lastFastMs = nowMs;
    this.#watchPool(isSlow || pending.some(({ waitedMs = 0 }) => waitedMs > 0), nowMs);
    const isSuspect = isSlow || this.fault !== undefined || this.#probeFailure !== undefined;
    if (isSuspect && nowMs < this.#probationEndMs) this.#probationEndMs = nowMs + PROBATION_MS;
    // The probe distinguishes a long bulk operation from a disk that hangs.
    const isWaiting = pending.some(({ waitedMs = 0 }) => waitedMs >= RECHECK_INTERVAL_MS);
    const pauseMs = isSuspect || isWaiting ? RECHECK_INTERVAL_MS : PROBE_INTERVAL_MS;
    if (nowMs - this.#lastProbeMs >= pauseMs) void this.#probe();
    this.#update();
  }

  /** Must be called when this node gives up leadership because of its disk. */
  startProbation(): void {
    this.#probationEndMs = this.#loop.clock.monotonicMs() + PROBATION_MS;
    this.#update();
  }

  /** Tests the disk now. Resolves with whether the node can write, and stays pending while the disk hangs. */
  async canWrite(): Promise<boolean> {
    return (await this.testWrite()) && this.#state !== 'unwritable';
  }

  /** Like `canWrite`, but a disk that is only short of space passes. */
  async testWrite(): Promise<boolean> {
    await this.#probing;
    if (this.#loop.isStopped) return false;
    await this.#probe();
    return this.#probeFailure === undefined;
  }

  async stop(): Promise<void> {
    await this.#probing;
  }

  #watchPool(isDelayed: boolean, nowMs: number): void {
    const state = (this.#poolState = isDelayed ? this.#options.samplePool() : 'free');
    if (state === 'computing')
      this.#poolBusy = { startMs: this.#poolBusy?.startMs ?? nowMs, endMs: nowMs + POOL_DRAIN_MS };
    else if (nowMs >= (this.#poolBusy?.endMs ?? Infinity)) this.#poolBusy = undefined;
    // The rehearsals wait in the same queue, which is no evidence against the files that they check.
    if (state === 'computing' || (state === 'full' && this.isHung)) this.#options.tasks.excuseDelay();
  }

  #findHungOperation(pending: readonly PendingOperation[], intervalMs: number): void {
    const { log } = this.#loop;
    this.#queuedBytes = pending.reduce((sum, { bytes }) => sum + bytes, log.pages?.unsyncedBytes ?? 0);
    const limitMs = this.hangMs + this.#queuedBytes / QUEUED_BYTES_PER_MS;
    const logWaitMs = this.#ageLogWaits(pending.some(({ waitedMs = 0 }) => waitedMs > 0) ? intervalMs : 0);
    const hung = pending.find(({ isBulk, waitedMs = 0 }) => waitedMs >= (isBulk ? BULK_FACTOR : 1) * limitMs);
    if (hung !== undefined) this.#hungOperation = `the ${hung.name} of ${hung.path}`;
    else this.#hungOperation = logWaitMs >= limitMs ? 'a write to the log' : undefined;
  }

  /** Returns how long the oldest entry that is not durable has waited. */
  #ageLogWaits(diskBusyMs: number): number {
    const { storedIndex, log } = this.#loop.raft;
    const waits = (this.#logWaits = this.#logWaits.filter(
      ({ index }) => index > storedIndex && index <= log.lastIndex,
    ));
    for (const wait of waits) wait.ms += diskBusyMs;
    if (waits.length < MAX_LOG_WAITS && log.lastIndex > (waits.at(-1)?.index ?? storedIndex))
      waits.push({ index: log.lastIndex, ms: 0 });
    return waits[0]?.ms ?? 0;
  }

  #probe(): Promise<void> {
    return (this.#probing ??= this.#runProbe().finally(() => (this.#probing = undefined)));
  }

  async #runProbe(): Promise<void> {
    const { clock, log } = this.#loop;
    try {
      this.#freeBytes = await log.probeDisk();
      this.#probeFailure = undefined;
    } catch (error) {
      if (!(error instanceof FileError)) return this.#loop.fail(error);
      this.#probeFailure = { error, isRepeated: this.#probeFailure !== undefined };
    }
    this.#lastProbeMs = clock.monotonicMs();
    this.#loop.guard(() => this.#update());
  }

  #update(): void {
    const previous = this.fault;
    this.fault = this.#findFault();
    if (this.fault?.kind !== previous?.kind) this.#logChange(previous);
    this.report();
  }

  /** Passes the current state and spare space to the core. */
  report(): void {
    const reported = this.#loop.raft.disk;
    const { spareBytes, isExhausted } = this.#space.current;
    const disk = { state: this.#state, latencyMs: this.#latencyMs, spareBytes, isExhausted };
    const isSpaceSame =
      spareBytes === (reported.spareBytes ?? Infinity) && isExhausted === (reported.isExhausted ?? false);
    if (disk.state !== reported.state || disk.latencyMs !== reported.latencyMs || !isSpaceSame)
      this.#loop.step({ kind: 'diskChanged', disk });
  }

  #logChange(previous: DiskFault | undefined): void {
    const { logger } = this.#loop;
    if (this.fault?.kind === 'thread-pool-busy')
      logger.error({ problem: this.fault.message }, 'the thread pool is busy');
    else if (this.fault !== undefined) logger.error({ problem: this.fault.message }, 'the disk has a problem');
    else if (previous?.kind === 'thread-pool-busy') logger.info({}, 'the thread pool is available again');
    else logger.info({}, 'the disk works again');
  }

  get #state(): DiskState {
    if (this.fault !== undefined) return this.fault.kind === 'snapshots-failing' ? 'impaired' : 'unwritable';
    return this.#lastTickMs < this.#probationEndMs ? 'impaired' : 'healthy';
  }

  #findFault(): DiskFault | undefined {
    const severity = 'unsafe-restart';
    if (this.#hungOperation !== undefined) {
      if (this.#poolBusy !== undefined) return { kind: 'thread-pool-busy', severity, message: POOL_BUSY_MESSAGE };
      const remedy =
        this.#poolState === 'free'
          ? 'check the disk, or replace the machine'
          : `check the disk. If it works, other calls fill the Node.js thread pool: ${POOL_REMEDY}`;
      const message = `the disk does not complete ${this.#hungOperation}: ${remedy}`;
      return { kind: 'disk-unresponsive', severity, message };
    }
    const logError = this.#errors.log();
    const error = logError ?? this.#probeFailure?.error;
    if (error?.code === 'ENOSPC') {
      return { kind: 'disk-full', severity, message: `the disk is full (${error.message}): free some space or inodes` };
    }
    if (logError !== undefined || this.#probeFailure?.isRepeated === true) {
      const restart = logError === undefined || logError.code === 'EMFILE' ? '' : ', then restart this node';
      const message = `the data directory cannot be written (${error!.message}): fix the cause${restart}`;
      return { kind: 'disk-failing', severity, message };
    }
    const { missingBytes } = this.#space.current;
    if (missingBytes > 0) {
      const message = `the disk is full, and needs ${formatBytes(missingBytes)} more before the databases can grow: free some space, or delete data`;
      return { kind: 'disk-full', severity, message };
    }
    if (this.#freeBytes < MIN_FREE_BYTES) {
      const message = `the disk has ${formatBytes(this.#freeBytes)} left, and the log needs ${formatBytes(MIN_FREE_BYTES)}: free some space`;
      return { kind: 'disk-full', severity, message };
    }
    const snapshotError = this.#errors.snapshots();
    if (snapshotError === undefined) return undefined;
    const message = `snapshots keep failing (${snapshotError}), so the log grows: check the disk and its free space`;
    return { kind: 'snapshots-failing', severity: 'problem', message };
  }
}
