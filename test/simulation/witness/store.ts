/** The witness's store as each machine sees it, with the faults of a bucket and of a share. */

import type { Clock, ObjectStore } from '../../../src/base/host/types.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { SimulatedObjectStore } from '../../../src/base/simulation/index.ts';

/**
 * - `down`: requests fail or are never answered.
 * - `slow`: requests take seconds.
 * - `late`: creates take effect after their timeout, even if the process has ended.
 * - `flaky`: some requests fail, before or after they have taken effect.
 * - `read-only`: creates fail.
 * - `overwriting`: creates ignore their condition. Random runs leave it out: it is only detected at a start or an arming.
 * - `racy`: creates check their condition some time before they write.
 * - `throttling`: a create fails while another one of the same object is in progress.
 * - `copied`: the machine sees the store that `copyFor` has made.
 * - `unmounted`: the machine sees a directory of its own.
 */
export const STORE_FAULTS = ['down', 'slow', 'late', 'flaky', 'read-only', 'unmounted'] as const;
export type StoreFault = (typeof STORE_FAULTS)[number] | 'overwriting' | 'racy' | 'throttling' | 'copied';

export class FaultyStore {
  /** The fault of each machine that has one. */
  readonly faults: Map<string, StoreFault> = new Map();
  /** When each machine has sent its requests. */
  readonly requests: Map<string, number[]> = new Map();
  /** Creates that have not taken effect or failed yet. */
  pendingCreates = 0;
  /** Creates of a decision take effect only after this has resolved. */
  decisionsResume: Promise<void> | undefined = undefined;
  /** The machines whose share was mounted again between two creates of one test object, so that both could succeed. */
  readonly remountedDuringTest: Set<string> = new Set();
  readonly #unmountedProbes = new Set<string>();
  /** By location, and for an unmounted share by location and machine. */
  readonly #stores = new Map<string, SimulatedObjectStore>();
  /** The objects that a throttling store is creating. */
  readonly #busy = new Set<string>();
  readonly #random: SeededRandom;
  /** Outlives the processes of the machines. */
  readonly #clock: Clock;

  constructor(random: SeededRandom, clock: Clock) {
    this.#random = random;
    this.#clock = clock;
  }

  at(location: string): SimulatedObjectStore {
    const known = this.#stores.get(location);
    if (known !== undefined) return known;
    const objects = new SimulatedObjectStore(this.#random);
    objects.delayMs = () => 0;
    this.#stores.set(location, objects);
    return objects;
  }

  /** Removes the oldest objects, as a lifecycle rule does. */
  expire(location: string, share: number): void {
    const { stored } = this.at(location);
    for (const name of [...stored.keys()].slice(0, Math.ceil(share * stored.size))) stored.delete(name);
  }

  /** Copies the store, and points one machine at the copy. */
  copyFor(machine: string, location: string): void {
    const { stored } = this.at(`copy of ${location}`);
    stored.clear();
    for (const [name, object] of this.at(location).stored) stored.set(name, object);
    this.faults.set(machine, 'copied');
  }

  #seenBy(machine: string, location: string): SimulatedObjectStore {
    const fault = this.faults.get(machine);
    if (fault === 'copied') return this.at(`copy of ${location}`);
    return this.at(fault === 'unmounted' ? `${location} on ${machine}` : location);
  }

  /** Returns the store for the process with this clock. */
  open(location: string, machine: string, clock: Clock): ObjectStore {
    const send = <T>(work: (objects: ObjectStore) => Promise<T>, isCreate = false): Promise<T> =>
      new Promise((resolve, reject) => {
        const isSilent = this.faults.get(machine) !== 'read-only' && this.#random.chance(0.3);
        this.#serve(location, machine, work, isCreate).then(
          result => clock.setTimer(1, () => resolve(result)),
          (error: unknown) => clock.setTimer(isSilent ? 60_000 : 1, () => reject(error)),
        );
      });
    return {
      name: location,
      list: (folder, options) => send(objects => objects.list(folder, options)),
      read: name => send(objects => objects.read(name)),
      write: () => Promise.reject(new Error('a witness never overwrites')),
      create: (name, bytes) => send(objects => this.#create(objects, machine, name, bytes), true),
      remove: names => send(objects => objects.remove(names)),
    };
  }

  async #create(objects: ObjectStore, machine: string, name: string, bytes: Uint8Array): Promise<boolean> {
    if (name.endsWith('.decision')) await this.decisionsResume;
    const fault = this.faults.get(machine);
    if (fault === 'unmounted' && name.includes('/probe-')) this.#unmountedProbes.add(name);
    else if (this.#unmountedProbes.has(name)) this.remountedDuringTest.add(machine);
    const pause = (): Promise<void> => new Promise(resolve => this.#clock.setTimer(30, resolve));
    if (fault === 'throttling') {
      if (this.#busy.has(name)) throw new DqliteError('IO', 'slow down');
      this.#busy.add(name);
      await pause();
      this.#busy.delete(name);
    }
    if (fault === 'racy') {
      if ((await objects.read(name)) !== undefined) return false;
      await pause();
    } else if (fault !== 'overwriting') return objects.create(name, bytes);
    await objects.write(name, bytes);
    return true;
  }

  async #serve<T>(
    location: string,
    machine: string,
    work: (objects: ObjectStore) => Promise<T>,
    isCreate: boolean,
  ): Promise<T> {
    const [random, fault] = [this.#random, this.faults.get(machine)];
    const times = this.requests.get(machine) ?? [];
    this.requests.set(machine, times);
    times.push(this.#clock.monotonicMs());
    const fails = (): boolean => fault === 'down' || (fault === 'flaky' && random.chance(0.15));
    if (fails()) throw new DqliteError('IO', 'the request was lost');
    if (fault === 'read-only' && isCreate) throw new DqliteError('IO', 'the store is read-only');
    const isLate = fault === 'late' && isCreate;
    const delayMs = isLate ? 5000 + random.below(20_000) : random.below(fault === 'slow' ? 3000 : 20);
    this.pendingCreates += Number(isCreate);
    await new Promise<void>(resolve => this.#clock.setTimer(delayMs, resolve));
    const objects = this.#seenBy(machine, location).openAs(location, this.#clock);
    const result = await work(objects).finally(() => (this.pendingCreates -= Number(isCreate)));
    if (fails()) throw new DqliteError('IO', 'the response was lost');
    return result;
  }
}
