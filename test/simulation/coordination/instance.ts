/** An instance of an application on a simulated machine: a process with a client, which can be killed and paused. */

import { Client } from '../../../src/client/client.ts';
import type { Connection, Net } from '../../../src/base/host/types.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { simulatedHost, type SimulatedHost } from '../../../src/base/simulation/index.ts';
import type { ClusterWorld } from '../cluster-world.ts';

export const DATABASE = 'app';
/** Short, so that calls end while a fault lasts. */
const TIMEOUTS = { acquireTimeoutMs: 1500, connectTimeoutMs: 500, checkIntervalMs: 500, busyTimeoutMs: 1000 };

/** What the workloads need from their run. */
export interface Stage {
  readonly world: ClusterWorld;
  readonly random: SeededRandom;
  /** The workloads start no further calls. */
  readonly isOver: boolean;
  /** A fault is in effect. */
  readonly hasFault: boolean;
  count(what: string): void;
  /** Tells the run that a write is about to be committed, by an instance or a node, which is the best time for a fault. */
  committing(instance?: Instance): void;
}

export class Instance {
  readonly machine: string;
  readonly host: SimulatedHost;
  readonly db: Client;
  readonly #world: ClusterWorld;
  readonly #connections = new Set<Connection>();
  isDead = false;
  /** Some of its connections lose all packets. */
  hasStalled = false;
  /** On the simulation's clock. */
  #pausedUntilMs = -Infinity;

  constructor(world: ClusterWorld, host: SimulatedHost) {
    this.#world = world;
    this.machine = host.machine;
    this.host = host;
    this.db = this.newClient();
  }

  /** Starts an instance on a new machine, whose clocks agree with no other one. */
  static start(world: ClusterWorld, seed: number, machine: string, random: SeededRandom): Instance {
    const host = simulatedHost({ seed, scheduler: world.scheduler, network: world.network, machine });
    host.clock.stepWallClock((random.float() - 0.5) * 1e8);
    host.processor.suspend(random.float() * 3000);
    return new Instance(world, host);
  }

  newClient(options: { optimistic?: boolean } = {}): Client {
    const { net, clock, random } = this.host;
    const connect: Net['connect'] = async (address, timeoutMs) => {
      const attach = await net.connect(address, timeoutMs);
      return handlers => {
        const connection = attach(handlers);
        this.#connections.add(connection);
        return connection;
      };
    };
    const host = {
      clock,
      random,
      serversAt: () => undefined,
      net: { connect, listen: net.listen.bind(net), flush: net.flush.bind(net) },
    };
    return Client.create({ servers: this.#world.servers, database: DATABASE, ...TIMEOUTS, ...options }, host);
  }

  /** A firewall forgets some connections, and drops what is sent on them. New connections work. */
  stallConnections(isHit: () => boolean): void {
    for (const connection of this.#connections) if (isHit()) connection.send = () => true;
    this.hasStalled = true;
  }

  /** Whether the process is paused, or is running the timers that fell due meanwhile. */
  get isPaused(): boolean {
    return this.#world.scheduler.nowMs <= this.#pausedUntilMs;
  }

  pause(durationMs: number): void {
    if (this.host.processor.isPaused) return;
    this.#pausedUntilMs = this.#world.scheduler.nowMs + durationMs;
    this.host.processor.pause(durationMs);
  }

  /** Breaks all connections. What is sent to this machine just before arrives later than the requests of new connections. */
  delayRequests(machine: string): void {
    const { network, scheduler } = this.#world;
    network.block(this.machine, machine);
    scheduler.schedule(3, () => {
      this.host.net.resetConnections();
      network.heal();
    });
  }

  /** Ends the process without any cleanup. Returns the next one on this machine. */
  kill(): Instance {
    this.isDead = true;
    return new Instance(this.#world, this.host.kill());
  }

  /** Never resolves if the process is killed meanwhile. */
  sleep(ms: number): Promise<void> {
    return new Promise(resolve => void this.host.clock.setTimer(ms, resolve));
  }

  /** Like `AbortSignal.timeout`, on simulated time. */
  timeout(ms: number): AbortSignal {
    const controller = new AbortController();
    this.host.clock.setTimer(ms, () => controller.abort());
    return controller.signal;
  }
}
