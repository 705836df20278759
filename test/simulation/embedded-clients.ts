/** A client of `node.connect` on each member of a simulated cluster, whose workers end with the member's process. */

import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Session } from '../../src/core/engine/index.ts';
import type { ClusterWorld, Member } from './cluster-world.ts';
import { embeddedClientOf, EmbeddedWorker, type EmbeddedClient } from './embedded-worker.ts';
import type { History } from './history.ts';
import type { LeaderFaults } from './leader-faults.ts';
import { watch } from './page-events.ts';

const ACQUIRE_MS = 1000;
const POLL_MS = 20;
const WORKERS = 2;
const CANCEL_RATE = 0.2;

/**
 * An operator sometimes cancels the holder of a grant when another client asks for the lock. The holder is not told, and its
 * replica applies the next commits. Returns a function that stops this.
 */
export function cancelHolders(random: SeededRandom, count: (what: string) => void): () => void {
  return watch(Session, 'beginImmediate', (_, { client: { engine, database } }) => {
    if (!random.chance(CANCEL_RATE)) return;
    engine.clock.defer(() => {
      for (const session of database.sessions) {
        if (!(session instanceof Session) || session.client.transaction.grant === undefined) continue;
        count('canceled holders');
        session.cancelWork('an operator canceled it');
      }
    });
  });
}

/** The client of one process. */
interface Application {
  readonly member: Member;
  readonly db: EmbeddedClient;
  /** Resolves when the node ends, or begins to stop. */
  readonly ended: Promise<void>;
  readonly workers: EmbeddedWorker[];
}

export class EmbeddedClients {
  readonly #world: ClusterWorld;
  readonly #seed: number;
  readonly #history: History;
  readonly #faults: LeaderFaults;
  readonly #count: (what: string) => void;
  readonly #applications = new Set<Application>();
  readonly #work: Promise<unknown>[];
  #workerCount = 0;
  #isOver = false;

  constructor(
    world: ClusterWorld,
    seed: number,
    history: History,
    faults: LeaderFaults,
    count: (what: string) => void,
  ) {
    this.#world = world;
    this.#seed = seed;
    this.#history = history;
    this.#faults = faults;
    this.#count = count;
    this.#work = world.members.map(member => this.#follow(member).catch(error => world.violated(error as Error)));
  }

  /** Runs workers in each process of a member. */
  async #follow(member: Member): Promise<void> {
    for (; !this.#isOver; await this.#world.sleep(POLL_MS)) {
      const application = await this.#connect(member);
      if (application === undefined) continue;
      this.#applications.add(application);
      await Promise.all(Array.from({ length: WORKERS }, () => this.#start(application, false).running));
      for (const worker of application.workers) worker.isOver = true;
      this.#applications.delete(application);
    }
  }

  /** Resolves with undefined if the node is not running, or is about to stop. */
  async #connect(member: Member): Promise<Application | undefined> {
    const { node } = member;
    if (node === undefined) return undefined;
    const ended = new Promise<void>(resolve => member.whenEnded(resolve));
    try {
      const db = await node.connect(this.#history.name, { acquireTimeoutMs: ACQUIRE_MS });
      return { member, db: embeddedClientOf(db), ended, workers: [] };
    } catch (error) {
      if (error instanceof DqliteError && error.code === 'CLOSED') return undefined;
      throw error;
    }
  }

  #start(application: Application, hurries: boolean): { worker: EmbeddedWorker; running: Promise<void> } {
    const { member, db, ended, workers } = application;
    const name = `embedded client ${++this.#workerCount} on ${member.machine}`;
    // The process's timers stop when it is paused or killed.
    const { clock } = member.host;
    const sleep = (ms: number): Promise<void> => new Promise(resolve => void clock.setTimer(ms, resolve));
    const commitBegins = (): void => this.#faults.requestBegins();
    const surroundings = { sleep, commitBegins, count: this.#count, trace: this.#world.trace };
    const worker = new EmbeddedWorker(name, db, this.#history, surroundings, randomStreamFor(this.#seed, name));
    worker.isOver = this.#isOver;
    workers.push(worker);
    const running = worker.run(hurries).catch(error => this.#world.violated(error as Error));
    return { worker, running: Promise.race([running, ended]) };
  }

  /** Adds workers that queue for the lock on every member, until the returned function is called. */
  crowd(): () => void {
    const crowd = [...this.#applications].flatMap(application =>
      Array.from({ length: WORKERS }, () => this.#start(application, true)),
    );
    this.#work.push(...crowd.map(({ running }) => running));
    return () => crowd.forEach(({ worker }) => (worker.isOver = true));
  }

  /** Resolves when all transactions have ended. */
  stop(): Promise<unknown> {
    this.#isOver = true;
    for (const { workers } of this.#applications) for (const worker of workers) worker.isOver = true;
    return Promise.all(this.#work);
  }
}
