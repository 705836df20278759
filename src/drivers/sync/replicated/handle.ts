/** A database that the application has opened in the node's thread. */

import type { DriverCalls, OpenRequest } from './messages.ts';
import { unwrapReply, type NodeThread } from './node-thread.ts';

export type Method = Exclude<keyof DriverCalls, 'open'>;
export type Arguments<M extends Method> = DriverCalls[M] extends (id: number, ...values: infer Values) => unknown
  ? Values
  : never;

export class DatabaseHandle {
  /** Whether the last reply reported an open transaction. A local transaction has one too, which holds the write lock. */
  inTransaction = false;
  /** Whether the leader that served the last call runs C dqlite or a version before 0.3.0. */
  isLeaderOld = false;
  isClosed = false;
  readonly #thread: NodeThread;
  readonly #id: number;
  readonly #database: string;

  constructor(thread: NodeThread, request: OpenRequest) {
    this.#thread = thread;
    this.#database = request.database;
    this.#id = unwrapReply(thread.callSync('open', [request])) as number;
    thread.isBehindByDatabase.set(request.database, true);
  }

  /** Whether the local replica may be missing writes that the application made through any handle. */
  get isBehind(): boolean {
    return this.#thread.isBehindByDatabase.get(this.#database)!;
  }

  /** Catches up with what other processes and threads of this machine have committed. */
  catchUpWithSiblings(): void {
    if (this.#thread.siblings?.hasNewCommits(this.#database) === true) this.call('refresh');
  }

  /** Blocks until the node's thread responds. Throws SqlFailure. */
  call<M extends Method>(method: M, ...values: Arguments<M>): ReturnType<DriverCalls[M]> {
    const reply = this.#thread.callSync(method, [this.#id, ...values]);
    this.inTransaction = reply.inTransaction;
    this.isLeaderOld = reply.isLeaderOld;
    this.#thread.recordReply(this.#database, reply);
    return unwrapReply(reply) as ReturnType<DriverCalls[M]>;
  }

  /** Acquires a distributed lock. Marks the replicas of other databases as stale: the previous owner may have written to them. */
  lock(...values: Arguments<'lock'>): void {
    this.call('lock', ...values);
    const { isBehindByDatabase: behind } = this.#thread;
    for (const database of behind.keys()) if (database !== this.#database) behind.set(database, true);
  }

  /** Must be called before and after each statement that runs in this thread under the write lock. */
  markActivity(): void {
    this.#thread.markActivity(this.#id);
  }

  close(): void {
    this.isClosed = true;
    this.inTransaction = false;
    this.call('close');
  }
}
