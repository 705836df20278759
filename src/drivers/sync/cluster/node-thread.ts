/** The application's interface to the node's thread. `exchange` blocks until the response, and `request` does not. */

import { MessageChannel, receiveMessageOnPort, type MessagePort } from 'node:worker_threads';
import { every, NodeThreads, realClock, type Thread, type Timer } from '../../../base/host/index.ts';
import { SqlFailure } from '../connection.ts';
import {
  ANSWERS,
  ENDED,
  PULSE,
  WORK,
  WORKER,
  type Answer,
  type Calls,
  type Notice,
  type Response,
} from './messages.ts';
import type { ThreadNodeOptions } from './options.ts';
import { Siblings } from './siblings.ts';

const STEP_MS = 1000;
/** The node's thread is considered dead after this long without a heartbeat (`PULSE`). */
const SILENCE_MS = 60_000;
/** How long an exiting process waits for its node to stop. After that, the other members continue without it. */
const END_MS = 10_000;

/** Throws SqlFailure if the call has failed. */
export function valueOf({ value, failed }: Answer): unknown {
  if (failed === undefined) return value;
  throw new SqlFailure(failed.message, failed.code, failed.sqliteCode, failed.committed);
}

const exited = (): SqlFailure =>
  new SqlFailure("the node's thread has exited", 'DQLITE_OUTCOME_UNKNOWN', undefined, 'unknown');

export class NodeThread {
  readonly #signs = new Int32Array(new SharedArrayBuffer(20));
  readonly #answers: MessagePort;
  readonly #thread: Thread;
  readonly #requests = new Map<number, (answer: Answer | undefined) => void>();
  #lastRequest = 0;
  #hasExited = false;
  /** Keeps the process alive while requests are pending. */
  #timer: Timer | undefined = undefined;
  /**
   * For each open database, whether the local replica may be missing the application's writes. See `Handle.isBehind`.
   */
  readonly behind: Map<string, boolean> = new Map();
  /** Undefined unless the application was written for a local SQLite file, whose readers see every commit. */
  readonly siblings: Siblings | undefined;

  /** Starts the node and blocks until it is ready. Throws SqlFailure. */
  constructor(options: ThreadNodeOptions) {
    const { port1, port2 } = new MessageChannel();
    this.#answers = port1;
    this.#thread = new NodeThreads().start(
      { module: new URL('../thread/sync-thread.js', import.meta.url).href },
      {
        received: message => this.#settle((message as Response).number, (message as Response).answer),
        ended: () => {
          this.#hasExited = true;
          for (const number of this.#requests.keys()) this.#settle(number, undefined);
        },
      },
    );
    this.#thread.post({ kind: 'start', options, answers: port2, signs: this.#signs }, [port2]);
    valueOf(this.#wait());
    const isUnmodified = Boolean(process.env['DQLITE_REPLICATE']) || process.env['DQLITE_SUPERVISED'] === '1';
    this.siblings = isUnmodified ? Siblings.join(options.directory) : undefined;
  }

  /** Must be called with the response to each call of a handle. */
  answered(database: string, { isBehind, hasCommitted }: Answer): void {
    this.behind.set(database, isBehind);
    if (hasCommitted === true) this.siblings?.committed(database);
  }

  exchange(method: keyof Calls, values: readonly unknown[]): Answer {
    const ports = method === 'watch' ? [values.at(-1) as ArrayBuffer] : undefined;
    this.#thread.post({ kind: 'call', method, values }, ports);
    return this.#wait();
  }

  /** Rejects with SqlFailure if the thread has exited. */
  async request(method: keyof Calls, values: readonly unknown[]): Promise<Answer> {
    if (this.#hasExited) throw exited();
    const number = ++this.#lastRequest;
    this.#thread.post({ kind: 'call', method, values, number });
    this.#timer ??= every(realClock, STEP_MS, () => this.#receive());
    const answer = await new Promise<Answer | undefined>(resolve => this.#requests.set(number, resolve));
    if (answer === undefined) throw exited();
    return answer;
  }

  #settle(number: number, answer: Answer | undefined): void {
    this.#requests.get(number)?.(answer);
    this.#requests.delete(number);
    if (this.#requests.size === 0) {
      this.#timer?.cancel();
      this.#timer = undefined;
    }
  }

  /** Returns the response to `exchange`, if it has arrived. */
  #receive(): Answer | undefined {
    for (;;) {
      const message = receiveMessageOnPort(this.#answers)?.message as Answer | Notice | undefined;
      if (message === undefined || !('notice' in message)) return message;
      // Print on behalf of the node's thread: Node.js routes a worker's output through this thread, which may be blocked.
      console.error(message.notice);
    }
  }

  /** Gives this thread direct read access to a database through `port`. */
  share(database: string, port: object): void {
    this.#thread.post({ kind: 'share', database, port }, [port as ArrayBuffer]);
  }

  /**
   * Must be called when the application has started up. From then on, calls wait no longer than the database's
   * `timeout` option.
   */
  started(): void {
    this.#thread.post({ kind: 'started' });
  }

  /** Must be called before and after each statement that runs in this thread under the write lock. */
  markActivity(id: number): void {
    Atomics.store(this.#signs, WORKER, id);
    Atomics.add(this.#signs, WORK, 1);
  }

  /** Transfers leadership, then stops the node. */
  end(): void {
    if (Atomics.load(this.#signs, ENDED) === 1) return;
    this.#thread.post({ kind: 'call', method: 'end', values: [] });
    const endMs = realClock.monotonicMs() + END_MS;
    while (this.#receive() === undefined && realClock.monotonicMs() < endMs) {
      Atomics.wait(this.#signs, ANSWERS, Atomics.load(this.#signs, ANSWERS), STEP_MS / 10);
    }
  }

  /**
   * Blocks until the response arrives. Monitors the other thread's `PULSE` counter, because a blocked event loop cannot
   * receive the exit event.
   */
  #wait(): Answer {
    let pulse = 0;
    let silentMs = 0;
    for (;;) {
      const answers = Atomics.load(this.#signs, ANSWERS);
      const answer = this.#receive();
      if (answer !== undefined) return answer;
      const next = Atomics.load(this.#signs, PULSE);
      silentMs = next === pulse ? silentMs : 0;
      pulse = next;
      if (Atomics.load(this.#signs, ENDED) === 1 || silentMs >= SILENCE_MS) {
        throw exited();
      }
      if (Atomics.wait(this.#signs, ANSWERS, answers, STEP_MS) === 'timed-out') silentMs += STEP_MS;
    }
  }
}
