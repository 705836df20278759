/**
 * The node's handle to a runner thread. Some of SQLite's loops cannot be interrupted, so a watchdog terminates a runner
 * that stops responding.
 */

import type { Clock, Thread, ThreadProgram, Threads, Timer } from '../../../base/host/types.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import { SQLITE_ERROR, SQLITE_INTERRUPT } from '../../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../../protocol/wire/index.ts';
import { SqlError } from '../../sqlite/index.ts';
import { CONTROL_SLOT, type SqliteCrashMessage } from './read-messages.ts';

/** The watchdog's interval. A runner counts as unresponsive if it has not read its clock since the last check. */
const WATCHDOG_INTERVAL_MS = 500;
/** How long a runner may keep running after its statement's time limit has expired. */
const STOP_GRACE_MS = 3000;
/** The watchdog terminates a runner that has not started its statement after this time. */
const START_TIMEOUT_MS = 60_000;

const DID_NOT_START_MESSAGE = 'a worker thread did not start the statement within 60 s: check the load on the machine';
const DID_NOT_STOP_MESSAGE =
  'the statement exceeded its time limit (maxStatementMs) and did not stop, so its worker thread was terminated';

export abstract class RunnerThread<Request, Reply extends { readonly kind: string }> {
  readonly #clock: Clock;
  readonly #thread: Thread;
  /** The memory that the runner shares with the node (`CONTROL_SLOT`). */
  protected readonly control: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8 * CONTROL_SLOT.size));
  #watchdog: Timer | undefined = undefined;
  /** Why the node terminated the thread. */
  #terminationError: SqlError | undefined = undefined;
  hasReplied = false;
  isStopped = false;
  /** Whether the pool treats the thread as lowered. Clearing this does not raise its priority, which needs privileges. */
  hasLowPriority = false;

  constructor(threads: Threads, program: ThreadProgram, clock: Clock) {
    this.#clock = clock;
    this.#thread = threads.start(program, {
      received: message => {
        this.hasReplied = true;
        const reply = message as SqliteCrashMessage;
        if (reply.kind === 'broken') this.#terminate(new SqlError(SQLITE_ERROR, reply.message));
        else this.received(message as Reply);
      },
      ended: error => {
        this.stopWatchdog();
        this.ended(error);
      },
    });
  }

  protected abstract received(reply: Reply): void;

  /** Called when the thread has exited. `error` is undefined if `stop` ended it. */
  protected abstract ended(error: Error | undefined): void;

  protected post(request: Request, transferred?: readonly ArrayBuffer[]): void {
    this.#thread.post(request, transferred);
  }

  lowerPriority(): void {
    this.hasLowPriority ||= this.#thread.lowerPriority();
  }

  stop(): void {
    this.isStopped = true;
    this.#thread.stop();
  }

  #terminate(cause: SqlError): void {
    this.#terminationError = cause;
    this.stop();
  }

  /** Returns the error for the statement that was running when the thread ended. */
  exitError(error: Error | undefined): SqlError {
    const reason = error === undefined ? 'it was stopped' : messageOf(error);
    return this.#terminationError ?? new SqlError(SQLITE_ERROR, FAILURES.runnerExited.text(reason));
  }

  /** Asks the runner to stop a job, and terminates the thread if the job keeps running. */
  interrupt(job: number): void {
    this.requestStop(job);
    this.startWatchdog(job, 0);
  }

  protected requestStop(job: number): void {
    Atomics.store(this.control, CONTROL_SLOT.stoppedJob, BigInt(job));
  }

  /** Returns the thread's CPU time, or undefined if it has not begun this job. */
  protected cpuTimeDuring(job: number): number | undefined {
    return Atomics.load(this.control, CONTROL_SLOT.currentJob) === BigInt(job) ? this.#thread.computedMs() : undefined;
  }

  /** Terminates the runner if it spends more than `limitMs` on a job and stops reading its clock. */
  protected startWatchdog(job: number, limitMs: number): void {
    const requestedMs = this.#clock.monotonicMs();
    let beganMs: number | undefined;
    let clockReads = -1n;
    const check = (): void => {
      const hasBegun = Atomics.load(this.control, CONTROL_SLOT.currentJob) === BigInt(job);
      const computedMs = this.#thread.computedMs();
      if (hasBegun) beganMs ??= computedMs;
      // A canceled job (`limitMs` 0) must stop even if its time limit was lifted.
      const isExempt = limitMs > 0 && Atomics.load(this.control, CONTROL_SLOT.unlimitedJob) === BigInt(job);
      const isLate =
        beganMs === undefined
          ? this.#clock.monotonicMs() - requestedMs >= START_TIMEOUT_MS
          : computedMs - beganMs >= limitMs + STOP_GRACE_MS;
      const isResponsive = clockReads !== (clockReads = Atomics.load(this.control, CONTROL_SLOT.clockReads));
      const message = beganMs === undefined ? DID_NOT_START_MESSAGE : DID_NOT_STOP_MESSAGE;
      if (isLate && !isExempt && !isResponsive) this.#terminate(new SqlError(SQLITE_INTERRUPT, message));
      else this.#watchdog = this.#clock.setTimer(WATCHDOG_INTERVAL_MS, check);
    };
    this.stopWatchdog();
    this.#watchdog = this.#clock.setTimer(WATCHDOG_INTERVAL_MS, check);
  }

  protected stopWatchdog(): void {
    this.#watchdog?.cancel();
    this.#watchdog = undefined;
  }
}
