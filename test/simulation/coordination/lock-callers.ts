/**
 * Callers of `lock` with different leases and patience, and their checks:
 *
 * 1. When a function starts under a lock, the signal of every other live and unpaused owner has been aborted.
 * 2. Callers that each wait much less than the lease acquire the lock of a dead owner.
 */

import type { Client } from '../../../src/client/index.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import { Violation } from '../history.ts';
import type { Instance, Stage } from './instance.ts';

const NAMES = ['first', 'second'];
const LEASES_MS = [1000, 1000, 3000];
export const BALLAST = 'CREATE TABLE IF NOT EXISTS ballast (n)';

interface Owner {
  readonly name: string;
  readonly instance: Instance;
  readonly signal: AbortSignal;
}

export class LockCallers {
  readonly #stage: Stage;
  readonly #owners = new Set<Owner>();

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  /** The live instances that believe they hold a lock. */
  get owners(): Instance[] {
    return [...this.#owners].filter(owner => !owner.signal.aborted && !owner.instance.isDead).map(o => o.instance);
  }

  async run(instance: Instance): Promise<void> {
    const stage = this.#stage;
    const { random } = stage;
    while (!stage.isOver) {
      const name = random.pick(NAMES);
      const leaseMs = random.pick(LEASES_MS);
      const patience = new AbortController();
      const timer = instance.host.clock.setTimer(random.float() * random.pick([30, 500, 6000, 6000]), () =>
        patience.abort(),
      );
      const work = (signal: AbortSignal): Promise<void> => {
        timer.cancel();
        return this.#hold({ name, instance, signal }, leaseMs);
      };
      await expectingErrors(instance.db.lock(name, work, { leaseMs, signal: patience.signal }));
      await instance.sleep(random.float() * 500);
    }
  }

  async #hold(owner: Owner, leaseMs: number): Promise<void> {
    const { random, world } = this.#stage;
    const { name, instance, signal } = owner;
    for (const other of this.#owners) {
      if (other.name !== name || other.signal.aborted || other.instance.isDead) continue;
      if (other.instance.isPaused) this.#stage.count('locks: taken from a paused owner');
      else
        world.violated(new Violation(`${instance.machine} and ${other.instance.machine} both hold the lock ${name}`));
    }
    this.#owners.add(owner);
    this.#stage.count('locks: acquired');
    const endMs = world.scheduler.nowMs + random.float() * random.pick([0.1, 2, 5]) * leaseMs;
    const isLate = (): boolean => world.scheduler.nowMs >= endMs;
    // A careless callback ignores its abort signal, so that its release races with the next owner.
    const isCareless = random.chance(0.3);
    if (random.chance(0.1)) await expectingErrors(this.#writeLong(instance, 1.5 * Math.min(leaseMs, 1000)));
    // An owner keeps its lock throughout a fault, which would otherwise often miss it.
    const isDone = (): boolean => (signal.aborted ? !isCareless || isLate() : isLate() && !this.#stage.hasFault);
    while (!isDone()) await instance.sleep(50);
    if (signal.aborted) this.#stage.count('locks: lost');
    this.#owners.delete(owner);
  }

  /** Holds the write lock of the database, which blocks all renewals. */
  #writeLong(instance: Instance, durationMs: number): Promise<void> {
    this.#stage.count('locks: long writes');
    return instance.db.transaction(async transaction => {
      for (let ms = 0; ms < durationMs; ms += 100) {
        await transaction.exec('DELETE FROM ballast');
        await instance.sleep(100);
      }
      this.#stage.committing(instance);
    });
  }

  /** Kills an owner in a healthy cluster, and lets impatient callers acquire its lock. Rejects with Violation. */
  async verifyTakeover(owner: Instance, caller: Instance): Promise<void> {
    const leaseMs = this.#stage.random.pick([2000, 4000]);
    const hold = (name: string): Promise<void> =>
      new Promise((held, reject) => {
        const forEver = (): Promise<never> => new Promise(() => held());
        owner.db.lock(name, forEver, { leaseMs }).catch(reject);
      });
    await Promise.all([hold('one client'), hold('new clients')]);
    owner.kill();
    const tryLock = async (db: Client, name: string, waitMs: number): Promise<boolean> =>
      (await expectingErrors(db.lock(name, async () => true, { signal: caller.timeout(waitMs) }))) === true;
    // The time between the calls of one client counts. For separate processes only their waits add up.
    const fromOneClient = async (): Promise<boolean> => {
      await caller.sleep(1.1 * leaseMs);
      return tryLock(caller.db, 'one client', 100);
    };
    const fromNewClient = async (): Promise<boolean> => {
      const db = caller.newClient();
      return tryLock(db, 'new clients', leaseMs / 4).finally(() => db.close());
    };
    await Promise.all([
      this.#succeedsWithin(2, fromOneClient, 'calls of one client'),
      this.#succeedsWithin(7, fromNewClient, 'new clients'),
    ]);
  }

  async #succeedsWithin(attempts: number, attempt: () => Promise<boolean>, who: string): Promise<void> {
    for (let left = attempts; left > 0; left--) {
      if (await attempt()) return this.#stage.count('locks: taken from a dead owner by impatient callers');
    }
    throw new Violation(`${attempts} impatient ${who} did not acquire the lock of a dead owner`);
  }
}

function expectingErrors<T>(call: Promise<T>): Promise<T | undefined> {
  return call.catch((error: unknown) => {
    if (!(error instanceof DqliteError)) throw error;
    return undefined;
  });
}
