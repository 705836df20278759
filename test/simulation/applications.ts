/**
 * The clients of a simulated cluster that run the product's own client code: a primary process of the synchronous
 * driver on each node, a secondary process, optimistic transactions with `retries`, and lazy transactions.
 *
 * A synchronous write must take effect exactly once. Default reads must see every acknowledged write, and local reads
 * the process's own writes. Every unknown outcome must have a documented cause.
 */

import { Client } from '../../src/client/client.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import type { ClusterWorld, Member } from './cluster-world.ts';
import type { History } from './history.ts';
import type { LeaderFaults } from './leader-faults.ts';
import { SimulatedApplication } from './simulated-application.ts';
import { SyncWorker, type SyncApplication, type SyncSurroundings } from './sync-worker.ts';
import { TransactionWorker } from './transaction-worker.ts';

const ACQUIRE_MS = 1000;

export class Applications {
  readonly #applications: SimulatedApplication[] = [];
  readonly #workers: (SyncWorker | TransactionWorker)[] = [];
  readonly #count: (what: string, by?: number) => void;
  /** Resolves after `stop`. Rejects with `Violation`. */
  readonly running: Promise<unknown>;

  /** Starts a primary process on each member, a secondary process, and clients with optimistic and lazy transactions. */
  constructor(
    world: ClusterWorld,
    seed: number,
    history: History,
    faults: LeaderFaults,
    { explains, count }: { explains: SyncSurroundings['explains']; count: (what: string, by?: number) => void },
  ) {
    this.#count = count;
    const add = (member: Member, role: 'primary' | 'secondary'): void => {
      const name = `${role} on ${member.machine}`;
      const simulated = new SimulatedApplication(world, member, role, history.name, count);
      const application: SyncApplication = {
        get life() {
          return simulated.life;
        },
        execute: order => {
          if (order.statements.some(([sql]) => sql.startsWith('INSERT'))) faults.requestBegins();
          return simulated.execute(order);
        },
      };
      const pause: SyncSurroundings['pause'] = async random => {
        await world.sleep(random.below(random.pick([10, 100, 100, 2000])));
        await faults.whileIdle(member);
      };
      const surroundings = { pause, explains, count, trace: world.trace };
      this.#applications.push(simulated);
      this.#workers.push(new SyncWorker(name, application, history, surroundings, randomStreamFor(seed, name)));
    };
    for (const member of world.members) add(member, 'primary');
    const random = randomStreamFor(seed, 'applications');
    add(random.pick(world.members), 'secondary');
    const options = { servers: world.servers, database: history.name, acquireTimeoutMs: ACQUIRE_MS };
    for (const mode of ['optimistic', 'lazy'] as const) {
      const db = Client.create(options, world.clientHost);
      this.#workers.push(new TransactionWorker(mode, db, history, random, ms => world.sleep(ms)));
    }
    this.running = Promise.all(this.#workers.map(worker => worker.run()));
  }

  stop(): void {
    for (const worker of this.#workers) worker.isOver = true;
  }

  /** Frees their SQLite connections, which outlive the run. */
  close(): void {
    for (const application of this.#applications) application.close();
    for (const worker of this.#workers) {
      if (!(worker instanceof TransactionWorker)) continue;
      this.#count(`${worker.mode} transactions`, worker.committed);
      this.#count(`${worker.mode} retries`, worker.retried);
    }
  }
}
