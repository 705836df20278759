/**
 * An object store that the machines of a simulation share. As in S3, requests take time, some fail, some lose only
 * their response, and a listing can miss the newest objects.
 */

import type { Clock, ListedObject, ListOptions, ObjectStore } from '../host/types.ts';
import { DqliteError } from '../lib/errors.ts';
import type { SeededRandom } from '../lib/random.ts';

interface StoredObject {
  readonly bytes: Uint8Array;
  /** Time at which the object first appears in listings. */
  readonly listedAtMs: number;
}

export interface ObjectFaults {
  /** The share of requests that fail. Half of them take effect and lose only the response. */
  readonly failureRate: number;
  /** A new object is missing from listings for up to this time. */
  readonly listLagMs: number;
  /** Whether `create` overwrites an existing object, as on S3 servers that ignore conditional writes. */
  readonly overwrites?: boolean;
}

export interface ObjectRequest {
  readonly kind: 'list' | 'read' | 'write' | 'create' | 'remove';
  /** The directory to list, or the names of the affected objects. */
  readonly names: readonly string[];
  /** The location that was passed to `openAs`, which identifies the caller. */
  readonly caller: string;
}

const MAX_REQUEST_DELAY_MS = 30;
/** S3's limit for one listing and for one bulk delete. */
const MAX_KEYS_PER_REQUEST = 1000;

export class SimulatedObjectStore {
  readonly stored: Map<string, StoredObject> = new Map();
  faults: ObjectFaults = { failureRate: 0, listLagMs: 0 };
  /** Returns the time until a request takes effect. Called once for each request. */
  delayMs: (request: ObjectRequest) => number = () => this.#random.float() * MAX_REQUEST_DELAY_MS;
  /** Called when a request has taken effect. `size` is the number of bytes read or names listed. */
  onServed: (request: ObjectRequest, size: number) => void = () => {};
  readonly #random: SeededRandom;

  constructor(random: SeededRandom) {
    this.#random = random;
  }

  /** Returns the store as one process sees it. After the process has ended, no request resolves. */
  openAs(caller: string, clock: Clock): ObjectStore {
    const send = <Result extends { length: number } | undefined>(
      kind: ObjectRequest['kind'],
      names: readonly string[],
      work: (fails: boolean) => Result,
    ): Promise<Result> => this.#send(clock, { kind, names, caller }, work);
    return {
      name: caller,
      list: async (directory, { after = '', limit = Infinity } = {}) => {
        const found: ListedObject[] = [];
        for (;;) {
          const page = {
            after: found.at(-1)?.name ?? after,
            limit: Math.min(MAX_KEYS_PER_REQUEST, limit - found.length),
          };
          const listed = await send('list', [directory], () => this.#list(directory, page, clock.wallMs()));
          found.push(...listed);
          if (listed.length < page.limit || found.length === limit) return found;
        }
      },
      read: (name, range) =>
        send('read', [name], () =>
          this.stored.get(name)?.bytes.slice(range?.offset, range && range.offset + range.size),
        ),
      write: async (name, bytes) => {
        const copy = new Uint8Array(bytes);
        await send('write', [name], () => this.#store(name, copy, clock.wallMs()));
      },
      create: async (name, bytes) => {
        const copy = new Uint8Array(bytes);
        const isTaken = (): boolean => this.stored.has(name) && this.faults.overwrites !== true;
        const stored = await send('create', [name], () =>
          isTaken() ? undefined : this.#store(name, copy, clock.wallMs()),
        );
        return stored !== undefined;
      },
      remove: async names => {
        for (let start = 0; start < names.length; start += MAX_KEYS_PER_REQUEST) {
          const batch = names.slice(start, start + MAX_KEYS_PER_REQUEST);
          // A bulk delete that fails may have removed any of its objects.
          await send('remove', batch, fails =>
            batch.filter(name => (!fails || this.#random.chance(0.5)) && this.stored.delete(name)),
          );
        }
      },
    };
  }

  #store(name: string, bytes: Uint8Array, nowMs: number): Uint8Array {
    const listedAtMs = this.stored.get(name)?.listedAtMs ?? nowMs + this.#random.float() * this.faults.listLagMs;
    this.stored.set(name, { bytes, listedAtMs });
    return bytes;
  }

  #send<Result extends { length: number } | undefined>(
    clock: Clock,
    request: ObjectRequest,
    work: (fails: boolean) => Result,
  ): Promise<Result> {
    return new Promise((resolve, reject) => {
      clock.setTimer(this.delayMs(request), () => {
        const fails = this.#random.float() < this.faults.failureRate;
        const result = fails && this.#random.chance(0.5) ? undefined : { value: work(fails) };
        if (result !== undefined) this.onServed(request, result.value?.length ?? 0);
        clock.setTimer(this.#random.float() * MAX_REQUEST_DELAY_MS, () => {
          if (fails || result === undefined) reject(new DqliteError('IO', `${request.caller}: no answer`));
          else resolve(result.value);
        });
      });
    });
  }

  #list(directory: string, { after = '', limit }: ListOptions, nowMs: number): ListedObject[] {
    const sizes = new Map<string, number>();
    for (const [key, { bytes, listedAtMs }] of this.stored) {
      if (!key.startsWith(directory) || (this.faults.listLagMs > 0 && listedAtMs > nowMs)) continue;
      const slash = key.indexOf('/', directory.length);
      const name = key.slice(directory.length, slash === -1 ? undefined : slash + 1);
      if (name > after) sizes.set(name, slash === -1 ? bytes.length : 0);
    }
    return [...sizes.keys()]
      .toSorted()
      .slice(0, limit)
      .map(name => ({ name, size: sizes.get(name)! }));
  }
}
