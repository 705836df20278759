/**
 * The threads of a simulated process. They all run on the simulation's one thread, but computing takes simulated time: each clock
 * read advances a thread's clock by `clockReadMs`, and delays its outgoing messages by as much.
 */

import { assert } from '../lib/assert.ts';
import { copyBytes } from '../host/index.ts';
import type { OpenBlockingFile } from '../lib/blocking-file.ts';
import type {
  Clock,
  OpenMailbox,
  SameBytes,
  Thread,
  ThreadHandlers,
  ThreadProgram,
  Threads,
  Random,
} from '../host/types.ts';
import { simulatedTemporaryFile, type NextFault } from './temporary-file.ts';

const STARTUP_DELAY_MS = 150;

export class SimulatedThreads implements Threads {
  cores = 2;
  /** Returns the time that passes between two clock reads of a thread. */
  clockReadMs: () => number = () => 0;
  /**
   * Returns whether a thread should hang on a message until it is stopped. Not called for the first message, which
   * initializes the thread.
   */
  shouldHang: () => boolean = () => false;
  nextFault: NextFault = () => undefined;
  blockingFile: OpenBlockingFile = ({ path }) => {
    throw new Error(`${path} is not open in this process`);
  };
  startedCount = 0;
  stoppedCount = 0;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #sameBytes: SameBytes;

  constructor(clock: Clock, random: Random, sameBytes: SameBytes) {
    this.#clock = clock;
    this.#random = random;
    this.#sameBytes = sameBytes;
  }

  /** Messages arrive in the next turn, unless they are taken earlier. They are not copied. */
  readonly openMailbox: OpenMailbox = (send, received, closed) => {
    const messages: unknown[] = [];
    const closeListeners = [closed];
    const close = (): void => {
      for (const listener of closeListeners.splice(0)) this.#clock.defer(listener);
    };
    const postMessage = (message: unknown): void => {
      if (closeListeners.length === 0) return;
      messages.push(message);
      this.#clock.defer(() => messages.length > 0 && received(messages.shift()));
    };
    send({
      postMessage,
      close,
      on: (event, listener) => event === 'close' && closeListeners.push(() => listener(undefined)),
    });
    return { take: () => messages.shift(), reply: () => assert(false, 'only partial mirrors reply'), close };
  };

  start(program: ThreadProgram, handlers: ThreadHandlers): Thread {
    const clock = new ThreadClock(this.#clock, STARTUP_DELAY_MS, () => this.clockReadMs());
    let isStopped = false;
    let isHanging = false;
    let isPrepared = false;
    const deliver = (callback: () => void): void => {
      clock.whenIdle(() => {
        if (!isStopped) callback();
      });
    };
    const post = (message: unknown, transfer: readonly ArrayBuffer[] = []): void => {
      if (isHanging) return;
      const copy: unknown = structuredClone(message, { transfer: [...transfer] });
      deliver(() => handlers.received(copy));
    };
    const host = {
      ...{ clock, random: this.#random, sameBytes: this.#sameBytes, copyBytes },
      computedMs: () => clock.monotonicMs(),
      blockingFile: this.blockingFile,
      temporaryFile: (directory: string) => simulatedTemporaryFile(directory, kind => this.nextFault(kind)),
    };
    assert(program.main !== undefined, 'the simulator has the code of a thread');
    // Queue the messages to keep them in order, as a port does. Timers can fire out of order around a pause of the process.
    const inbox: unknown[] = [];
    const receive = program.main({ post }, host);
    return {
      id: ++this.startedCount,
      post: (message, transfer = []) => {
        inbox.push(structuredClone(message, { transfer: [...transfer] as ArrayBuffer[] }));
        deliver(() => {
          const copy = inbox.shift();
          if (isHanging) return;
          isHanging = isPrepared && this.shouldHang();
          isPrepared = true;
          receive(copy);
        });
      },
      computedMs: () => this.#clock.monotonicMs(),
      lowerPriority: () => true,
      stop: () => {
        if (isStopped) return;
        isStopped = true;
        this.stoppedCount++;
        this.#clock.defer(() => handlers.ended(undefined));
      },
    };
  }
}

/** The clock of one thread, which is ahead of the others while the thread computes. */
class ThreadClock implements Clock {
  readonly #clock: Clock;
  readonly #clockReadMs: () => number;
  /** The time at which the thread finishes its queued work. */
  #busyUntilMs: number;

  constructor(clock: Clock, startMs: number, clockReadMs: () => number) {
    this.#clock = clock;
    this.#clockReadMs = clockReadMs;
    this.#busyUntilMs = clock.monotonicMs() + startMs;
  }

  monotonicMs(): number {
    this.#busyUntilMs = Math.max(this.#busyUntilMs, this.#clock.monotonicMs()) + this.#clockReadMs();
    return this.#busyUntilMs;
  }

  wallMs(): number {
    return this.#clock.wallMs();
  }

  setTimer(...timer: Parameters<Clock['setTimer']>): ReturnType<Clock['setTimer']> {
    return this.#clock.setTimer(...timer);
  }

  defer(callback: () => void): void {
    this.whenIdle(callback);
  }

  /** Calls back when the thread has finished its current work. */
  whenIdle(callback: () => void): void {
    const restMs = this.#busyUntilMs - this.#clock.monotonicMs();
    if (restMs > 0) this.#clock.setTimer(restMs, callback);
    else this.#clock.defer(callback);
  }
}
