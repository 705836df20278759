/** The thread of the node, as the program sees it. The program asks one question at a time, and waits for the answer. */

import { MessageChannel, receiveMessageOnPort, type MessagePort } from 'node:worker_threads';
import { NodeThreads, type Thread } from '../../host/index.ts';
import { SqlFailure } from '../connection.ts';
import type { Expiry } from '../lock-signal.ts';
import { ANSWERS, ENDED, PULSE, WORK, WORKER, type Answer, type Calls, type Notice, type Opening } from './messages.ts';
import type { ThreadNodeOptions } from './options.ts';

const STEP_MS = 1000;
/** The node never computes for so long at a stretch. */
const SILENCE_MS = 60_000;
/** The process ends then, and the other members go on without its node. */
const END_MS = 10_000;

export class NodeThread {
  readonly #signs = new Int32Array(new SharedArrayBuffer(20));
  readonly #answers: MessagePort;
  readonly #thread: Thread;
  /** The databases, by their ids, that are in a transaction at the leader. */
  readonly #inTransaction = new Set<unknown>();
  /** The names of the databases, by their ids. */
  readonly #names = new Map<unknown, string>();
  /** The names of those whose copy here may lack something that the program has written, through whichever object. */
  readonly #behind = new Set<unknown>();
  /** Whether the leader of the last call runs C dqlite or a version before 0.3.0. */
  isLeaderOld = false;

  /** Starts the node, and waits until it serves. Throws SqlFailure. */
  constructor(options: ThreadNodeOptions) {
    const { port1, port2 } = new MessageChannel();
    this.#answers = port1;
    this.#thread = new NodeThreads().start(
      { module: new URL('../thread/sync-thread.js', import.meta.url).href },
      { received: () => {}, ended: () => {} },
    );
    this.#thread.post({ kind: 'start', options, answers: port2, signs: this.#signs }, [port2]);
    this.#answer();
  }

  call<Method extends keyof Calls>(method: Method, ...values: Parameters<Calls[Method]>): ReturnType<Calls[Method]> {
    this.#thread.post({ kind: 'call', method, values });
    return this.#answer(values[0]) as ReturnType<Calls[Method]>;
  }

  /** Returns an id for the calls about the database. */
  open(opening: Opening): number {
    const id = this.call('open', opening);
    this.#names.set(id, opening.database);
    this.#behind.add(opening.database);
    return id;
  }

  close(id: number): void {
    this.call('close', id);
    this.#names.delete(id);
  }

  /** Waits for a lock. Its previous owner may have written to any database, so all of them count as behind. */
  lock(id: number, name: string, expiry: Expiry): void {
    this.call('lock', id, name, expiry);
    for (const database of this.#names.values()) if (database !== this.#names.get(id)) this.#behind.add(database);
  }

  /** Whether a database is in a transaction at the leader. */
  isInTransaction(id: number): boolean {
    return this.#inTransaction.has(id);
  }

  /** Whether the copy of a database here may lack something that the program has written. */
  isBehind(id: number): boolean {
    return this.#behind.has(this.#names.get(id));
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

  /** `id`: of the database that the call was for. */
  #answer(id?: unknown): unknown {
    const { value, failed, inTransaction, isBehind, isLeaderOld } = this.#wait();
    this.isLeaderOld = isLeaderOld;
    if (inTransaction) this.#inTransaction.add(id);
    else this.#inTransaction.delete(id);
    const name = this.#names.get(id);
    if (isBehind) this.#behind.add(name);
    else this.#behind.delete(name);
    if (failed === undefined) return value;
    throw new SqlFailure(failed.message, failed.code, failed.sqliteCode, { committed: failed.committed });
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
        throw new SqlFailure(`the thread of the node has ended`, 'DQLITE_OUTCOME_UNKNOWN', undefined, {
          committed: 'unknown',
        });
      }
      if (Atomics.wait(this.#signs, ANSWERS, answers, STEP_MS) === 'timed-out') silentMs += STEP_MS;
    }
  }
}
