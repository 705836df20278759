/** A runner's clock. It measures CPU time, and lets the node interrupt a job. */

import type { ThreadHost } from '../../../base/host/types.ts';
import { SQLITE_INTERRUPT } from '../../../base/lib/sqlite-codes.ts';
import type { SqliteEnvironment, SqlError } from '../../sqlite/index.ts';
import { CONTROL_SLOT, type RunnerFailure, type SpillOptions } from './read-messages.ts';

const TIME_LIMIT_MESSAGE = 'the statement exceeded its time limit (maxStatementMs)';

/** Converts an SqlError to plain data. A timeout gets a message that names `maxStatementMs`, followed by `advice`. */
export function failureOf({ code, message, offset, reason }: SqlError, advice: string = ''): RunnerFailure {
  if (reason === 'stepTimeout') return { code: SQLITE_INTERRUPT, message: TIME_LIMIT_MESSAGE + advice, offset };
  return { code, message, offset, reason };
}

/** How often the thread's CPU time is sampled. Between samples, it is extrapolated from elapsed time. */
const CPU_SAMPLE_INTERVAL_MS = 100;
/** The maximum age of the CPU sample at the start of a job. Extrapolating from an older one would count idle time. */
const MAX_START_SAMPLE_AGE_MS = 2;

/** SQLite's clocks on a runner. The monotonic clock is CPU time, and the wall clock is set by the current job. */
export class RunnerClock {
  /** The time that SQL sees, for example in `datetime('now')`. */
  wallMs = 0;
  readonly #host: ThreadHost & Pick<SqliteEnvironment, 'sourceOf'>;
  readonly #control: BigInt64Array;
  #jobNumber = 0n;
  #sampledAtMs = -Infinity;
  #sampledCpuTimeMs = 0;

  constructor(host: ThreadHost, control: BigInt64Array) {
    this.#host = host;
    this.#control = control;
  }

  /** Returns the clocks, random source and temporary files for this thread's SQLite instance. */
  environment(spill: SpillOptions | undefined): SqliteEnvironment {
    const { random, sameBytes, temporaryFile, sourceOf } = this.#host;
    return {
      wallMs: () => this.wallMs,
      monotonicMs: () => this.monotonicMs(),
      fillRandom: bytes => random.fill(bytes),
      sameBytes,
      sourceOf,
      spill: spill && temporaryFile && { afterBytes: spill.afterBytes, open: () => temporaryFile(spill.directory) },
    };
  }

  /** Starts or resumes a job. Returns the CPU time so far. */
  begin(job: number): number {
    this.#jobNumber = BigInt(job);
    Atomics.store(this.#control, CONTROL_SLOT.currentJob, this.#jobNumber);
    return this.#cpuTimeMs(MAX_START_SAMPLE_AGE_MS);
  }

  /** Returns the CPU time since `begin` returned `startMs`. It takes a sample, because extrapolation counts the waits for a core. */
  cpuTimeSince(startMs: number): number {
    return Math.max(0, this.#cpuTimeMs(MAX_START_SAMPLE_AGE_MS) - startMs);
  }

  /** Tells the node's watchdog that the current job has no time limit. */
  liftTimeLimit(): void {
    Atomics.store(this.#control, CONTROL_SLOT.unlimitedJob, this.#jobNumber);
  }

  /** Returns the CPU time of this thread, or Infinity if the job must stop, so that SQLite sees its time limit as exceeded. */
  monotonicMs(): number {
    Atomics.add(this.#control, CONTROL_SLOT.clockReads, 1n);
    return Atomics.load(this.#control, CONTROL_SLOT.stoppedJob) === this.#jobNumber
      ? Infinity
      : this.#cpuTimeMs(CPU_SAMPLE_INTERVAL_MS);
  }

  #cpuTimeMs(maxAgeMs: number): number {
    const nowMs = this.#host.clock.monotonicMs();
    if (nowMs - this.#sampledAtMs >= maxAgeMs) {
      this.#sampledAtMs = nowMs;
      this.#sampledCpuTimeMs = this.#host.computedMs();
    }
    return this.#sampledCpuTimeMs + nowMs - this.#sampledAtMs;
  }
}
