/** Limits how long a node waits for its archive. Requests to a hard NFS mount hang forever while its server is down. */

import type { ByteRange, Clock, ListedObject, ListOptions, ObjectStore, WriteOptions } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { MINUTE_MS } from './archived-node.ts';

/** Long enough to transfer a snapshot part at 30 kB/s. An abandoned request may still take effect, which is safe. */
const DEADLINE_MS = 10 * MINUTE_MS;

interface PendingRequest {
  readonly startMs: number;
  readonly abandon: (error: Error) => void;
}

export class TimeLimitedObjectStore implements ObjectStore {
  readonly name: string;
  readonly #objects: ObjectStore;
  readonly #clock: Clock;
  /** The requests in flight, oldest first. */
  readonly #pending = new Set<PendingRequest>();
  #isAbandoned = false;

  constructor(objects: ObjectStore, clock: Clock) {
    this.name = objects.name;
    this.#objects = objects;
    this.#clock = clock;
  }

  get oldestRequestAgeMs(): number {
    const [oldest] = this.#pending;
    return oldest === undefined ? 0 : this.#clock.monotonicMs() - oldest.startMs;
  }

  list(directory: string, options?: ListOptions): Promise<ListedObject[]> {
    return this.#withDeadline(() => this.#objects.list(directory, options));
  }

  read(name: string, range?: ByteRange): Promise<Uint8Array | undefined> {
    return this.#withDeadline(() => this.#objects.read(name, range));
  }

  write(name: string, bytes: Uint8Array, options?: WriteOptions): Promise<void> {
    return this.#withDeadline(() => this.#objects.write(name, bytes, options));
  }

  create(name: string, bytes: Uint8Array): Promise<boolean> {
    return this.#withDeadline(() => this.#objects.create(name, bytes));
  }

  remove(names: readonly string[]): Promise<void> {
    return this.#withDeadline(() => this.#objects.remove(names));
  }

  /** Rejects all pending and future requests with DqliteError CLOSED. */
  abandon(): void {
    this.#isAbandoned = true;
    for (const { abandon } of this.#pending) abandon(stoppingError());
  }

  #withDeadline<Result>(send: () => Promise<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      if (this.#isAbandoned) throw stoppingError();
      const response = send();
      const forget = (): void => {
        this.#pending.delete(request);
        timer.cancel();
      };
      const abandon = (error: Error): void => {
        forget();
        reject(error);
      };
      const request = { startMs: this.#clock.monotonicMs(), abandon };
      const timer = this.#clock.setTimer(DEADLINE_MS, () =>
        abandon(new DqliteError('IO', `${this.name} did not respond within ${DEADLINE_MS / MINUTE_MS} minutes`)),
      );
      this.#pending.add(request);
      response.then(result => {
        forget();
        resolve(result);
      }, abandon);
    });
  }
}

const stoppingError = (): DqliteError => new DqliteError('CLOSED', 'the node is stopping');
