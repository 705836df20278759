/** Fake servers and clients on simulated time, so that timeouts can be tested exactly even on a busy machine. */

import { Client, type ConnectOptions } from '../../../src/client/index.ts';
import {
  Scheduler,
  simulatedHost,
  SimulatedNetwork,
  randomStreamFor,
  type SimulatedHost,
} from '../../../src/base/simulation/index.ts';
import { FakeServer } from './fake-server.ts';

export class SimulatedServers {
  readonly scheduler: Scheduler = new Scheduler();
  readonly list: FakeServer[] = [];
  readonly #seed: number;
  readonly #network: SimulatedNetwork;

  private constructor(seed: number) {
    this.#seed = seed;
    this.#network = new SimulatedNetwork({ scheduler: this.scheduler, random: randomStreamFor(seed, 'network') });
  }

  /** Starts servers `s1:9001`, `s2:9001` and so on, each on a separate machine. The first is the leader. */
  static async start(count: number, seed = 1): Promise<SimulatedServers> {
    const servers = new SimulatedServers(seed);
    const addresses = Array.from({ length: count }, (_, i) => `s${i + 1}:9001`);
    for (const address of addresses) {
      const server = await servers.run(FakeServer.start(servers.#host(address.split(':')[0]!), address));
      server.members = addresses;
      servers.list.push(server);
    }
    servers.elect(addresses[0]!);
    return servers;
  }

  get addresses(): string[] {
    return this.list.map(({ address }) => address);
  }

  get connections(): number {
    return this.list.reduce((sum, server) => sum + server.connections, 0);
  }

  /** Partitions the client from the servers for this long. */
  async outage(ms: number): Promise<void> {
    const machines = this.addresses.map(address => address.split(':')[0]!);
    this.#network.partition(['client'], machines);
    await this.sleep(ms);
    this.#network.heal();
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => void this.scheduler.schedule(ms, resolve));
  }

  elect(leader: string): void {
    for (const server of this.list) server.leader = leader;
  }

  connect(options: Partial<ConnectOptions> = {}): Promise<Client> {
    return Client.connect({ servers: this.addresses, database: 'x', ...options }, this.clientHost);
  }

  /** Lets time pass until the promise is settled. */
  run<T>(work: Promise<T>, limitMs?: number): Promise<T> {
    return this.scheduler.run(work, limitMs);
  }

  /** The host from which clients connect to the servers. */
  get clientHost(): SimulatedHost {
    return this.#host('client');
  }

  #host(machine: string): SimulatedHost {
    return simulatedHost({ seed: this.#seed, scheduler: this.scheduler, network: this.#network, machine });
  }
}
