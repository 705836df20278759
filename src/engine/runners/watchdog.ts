/** Ends a runner that does not react: nothing can stop SQLite inside some of its loops. */

import type { Clock, Thread, Timer } from '../../host/types.ts';
import { SQLITE_INTERRUPT } from '../../lib/sqlite-codes.ts';
import { SqliteError } from '../../sqlite/index.ts';
import { CONTROL } from './read-messages.ts';

/** The interval of the watchdog's checks. A runner that has not read its clock since the last check does not react. */
const WATCH_MS = 500;
/** How long a runner may go on after the time limit of its statement. */
const REACTION_MS = 3000;
/** The watchdog ends a runner that has not begun its statement after this time. */
const BEGIN_MS = 60_000;

/** The error for the client whose statement the runner was computing. */
export const didNotStop = (): SqliteError =>
  new SqliteError(
    SQLITE_INTERRUPT,
    'the statement exceeded its time limit (maxStatementMs) and did not stop, so its worker thread was terminated',
  );

/** Returns the memory that a runner shares with its node (`CONTROL`). */
export const newControl = (): Int32Array => new Int32Array(new SharedArrayBuffer(4 * CONTROL.size));

export class Watchdog {
  readonly #clock: Clock;
  readonly #thread: Pick<Thread, 'computedMs'>;
  readonly #control: Int32Array;
  readonly #kill: () => void;
  #timer: Timer | undefined = undefined;

  constructor(clock: Clock, thread: Pick<Thread, 'computedMs'>, control: Int32Array, kill: () => void) {
    this.#clock = clock;
    this.#thread = thread;
    this.#control = control;
    this.#kill = kill;
  }

  /** Tells the runner to stop a job, and watches that it does. */
  stop(job: number): void {
    Atomics.store(this.#control, CONTROL.stopped, job);
    this.watch(job, 0);
  }

  /** Ends the runner if it computes a job for longer than `limitMs` and does not look at its clock. */
  watch(job: number, limitMs: number): void {
    const askedMs = this.#clock.monotonicMs();
    let beganMs: number | undefined;
    let looks = -1;
    const look = (): void => {
      const hasBegun = Atomics.load(this.#control, CONTROL.present) === job;
      const computedMs = this.#thread.computedMs();
      if (hasBegun) beganMs ??= computedMs;
      const isLate =
        beganMs === undefined
          ? this.#clock.monotonicMs() - askedMs >= BEGIN_MS
          : computedMs - beganMs >= limitMs + REACTION_MS;
      const reacts = looks !== (looks = Atomics.load(this.#control, CONTROL.looks));
      if (isLate && !reacts) this.#kill();
      else this.#timer = this.#clock.setTimer(WATCH_MS, look);
    };
    this.cancel();
    this.#timer = this.#clock.setTimer(WATCH_MS, look);
  }

  /** The runner has answered. */
  cancel(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }
}
