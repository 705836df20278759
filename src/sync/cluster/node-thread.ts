/** The node's thread, as the application sees it. The application sends one request at a time and blocks until the response. */

import { MessageChannel, receiveMessageOnPort, type MessagePort } from 'node:worker_threads';
import { NodeThreads, type Thread } from '../../host/index.ts';
import { SqlFailure } from '../connection.ts';
import { ANSWERS, ENDED, PULSE, WORK, WORKER, type Answer, type Calls, type Notice } from './messages.ts';
import type { ThreadNodeOptions } from './options.ts';

const STEP_MS = 1000;
/** The node never computes for so long at a stretch. */
const SILENCE_MS = 60_000;
/** The process ends then, and the other members go on without its node. */
const END_MS = 10_000;

/** Throws SqlFailure if the call has failed. */
export function valueOf({ value, failed }: Answer): unknown {
  if (failed === undefined) return value;
  throw new SqlFailure(failed.message, failed.code, failed.sqliteCode, { committed: failed.committed });
}

export class NodeThread {
  readonly #signs = new Int32Array(new SharedArrayBuffer(20));
  readonly #answers: MessagePort;
  readonly #thread: Thread;
  /** For each database that was opened: see `Handle.isBehind`. */
  readonly behind: Map<string, boolean> = new Map();

  /** Starts the node, and waits until it serves. Throws SqlFailure. */
  constructor(options: ThreadNodeOptions) {
    const { port1, port2 } = new MessageChannel();
    this.#answers = port1;
    this.#thread = new NodeThreads().start(
      { module: new URL('../thread/sync-thread.js', import.meta.url).href },
      { received: () => {}, ended: () => {} },
    );
    this.#thread.post({ kind: 'start', options, answers: port2, signs: this.#signs }, [port2]);
    valueOf(this.#wait());
  }

  exchange(method: keyof Calls, values: readonly unknown[]): Answer {
    this.#thread.post({ kind: 'call', method, values });
    return this.#wait();
  }

  /** Lets this thread read a database by itself, through this port. */
  share(database: string, port: object): void {
    this.#thread.post({ kind: 'share', database, port }, [port as ArrayBuffer]);
  }

  /** Must be called when others may wait for the program: from then on, calls wait for `timeout` at most. */
  started(): void {
    this.#thread.post({ kind: 'started' });
  }

  /** To be called before and after each statement that runs in this thread while the program has the write lock. */
  works(id: number): void {
    Atomics.store(this.#signs, WORKER, id);
    Atomics.add(this.#signs, WORK, 1);
  }

  /** Stops the node, which hands over its lead. */
  end(): void {
    if (Atomics.load(this.#signs, ENDED) === 1) return;
    this.#thread.post({ kind: 'call', method: 'end', values: [] });
    const endMs = performance.now() + END_MS;
    while (receiveMessageOnPort(this.#answers) === undefined && performance.now() < endMs) {
      Atomics.wait(this.#signs, ANSWERS, Atomics.load(this.#signs, ANSWERS), STEP_MS / 10);
    }
  }

  /** This thread's event loop stands still meanwhile, so it would not hear of the end of the other thread. */
  #wait(): Answer {
    let pulse = 0;
    let silentMs = 0;
    for (;;) {
      const answers = Atomics.load(this.#signs, ANSWERS);
      const received = receiveMessageOnPort(this.#answers);
      if (received !== undefined) {
        const message = received.message as Answer | Notice;
        if (!('notice' in message)) return message;
        // The other thread cannot print while this one stands still.
        console.error(message.notice);
        continue;
      }
      const next = Atomics.load(this.#signs, PULSE);
      silentMs = next === pulse ? silentMs : 0;
      pulse = next;
      if (Atomics.load(this.#signs, ENDED) === 1 || silentMs >= SILENCE_MS) {
        throw new SqlFailure("the node's thread has exited", 'DQLITE_OUTCOME_UNKNOWN', undefined, {
          committed: 'unknown',
        });
      }
      if (Atomics.wait(this.#signs, ANSWERS, answers, STEP_MS) === 'timed-out') silentMs += STEP_MS;
    }
  }
}
