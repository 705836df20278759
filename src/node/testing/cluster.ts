/** A throwaway cluster that runs in this thread, for failover tests. */

import { Client } from '../../client/index.ts';
import { LeaderAccess } from '../../client/internal.ts';
import { checkRuntime, repeatEvery, nextTurn, realClock, sleep } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { clientHost, openPort, type TestPort } from './clients.ts';
import { checkClientOptions, type TestClientOptions } from './database.ts';
import { splitArguments, CLOSE_TIMEOUT_MS, closeAfterTest, type TestContext } from './lifetime.ts';
import { TestMachine } from './machine.ts';

export interface TestClusterOptions {
  /** The number of nodes, from 1 to 7. All are voters. Default 3. */
  readonly size?: number | undefined;
}

/** Real nodes that replicate with Raft. The cluster keeps the process alive until it is closed. */
export interface TestCluster extends AsyncDisposable {
  /** The loopback addresses of the nodes, for `connect` and other processes. */
  readonly servers: readonly string[];
  /** Returns a client that closes with the cluster. The default database is `test`. */
  connect(database?: string, options?: TestClientOptions): Promise<Client>;
  /** Waits for a leader, and returns its address. Rejects with DqliteError NO_LEADER after 10 s. */
  leader(): Promise<string>;
  /** Kills the leader as a crash would, without a handover. Returns its address, and does not wait for the election. */
  killLeader(): Promise<string>;
  /** Starts all killed nodes again with their data. */
  restart(): Promise<void>;
  /** Closes the clients, stops the nodes and deletes their data. Rejects with DqliteError CLOSED if a node has crashed. */
  close(): Promise<void>;
}

const MAX_SIZE = 7;
const DISCONNECT_DELAY_MS = 10;

/**
 * Starts a cluster, and resolves when all nodes are voters. With the context of a node:test or Vitest test, the cluster
 * is closed when that test ends.
 */
export function createTestCluster(test?: TestContext, options?: TestClusterOptions): Promise<TestCluster>;
export function createTestCluster(options?: TestClusterOptions): Promise<TestCluster>;
export async function createTestCluster(
  first?: TestContext | TestClusterOptions,
  second?: TestClusterOptions,
): Promise<TestCluster> {
  checkRuntime();
  const [test, { size = 3, ...others }] = splitArguments(first, second);
  const [unknown] = Object.keys(others);
  if (unknown !== undefined)
    throw new DqliteError('USAGE', `unknown option "${unknown}"`, { hint: 'the only option is size' });
  if (!Number.isInteger(size) || size < 1 || size > MAX_SIZE)
    throw new DqliteError('USAGE', `size must be an integer from 1 to ${MAX_SIZE}, not ${String(size)}`);
  const cluster = new InProcessCluster(test);
  try {
    await cluster.start(size);
  } catch (error) {
    await cluster.close();
    throw error;
  }
  return cluster;
}

class InProcessCluster implements TestCluster {
  readonly servers: string[] = [];
  readonly close: () => Promise<void>;
  readonly #machines = new Map<string, TestMachine>();
  /** The nodes' ports. A port stays open while its node is down, so that no other process takes the address. */
  readonly #ports: TestPort[] = [];
  readonly #clients: Client[] = [];
  readonly #findMachine = (address: string): TestMachine | undefined => this.#machines.get(address);
  readonly #host = clientHost(this.#findMachine);
  readonly #keepAlive = repeatEvery(realClock, 60_000, () => {});
  #isClosed = false;

  constructor(test: TestContext | undefined) {
    this.close = closeAfterTest(test, () => this.#close());
  }

  async start(size: number): Promise<void> {
    for (let id = 1n; id <= size; id++) {
      const port: TestPort = await openPort(connection => machine.accept(connection));
      const { address } = port;
      const machine: TestMachine = new TestMachine(id, address, this.#findMachine);
      this.#ports.push(port);
      this.#machines.set(address, machine);
      await machine.start({ new: id > 1n });
      if (id > 1n) await this.#leaderAccess().cluster.add({ id, address, role: 'voter' });
      this.servers.push(address);
    }
  }

  async connect(database = 'test', options: TestClientOptions = {}): Promise<Client> {
    this.#checkOpen();
    checkClientOptions(options);
    const client = Client.create({ ...options, servers: this.servers, database }, this.#host);
    this.#clients.push(client);
    return client;
  }

  async leader(): Promise<string> {
    this.#checkOpen();
    return (await this.#leaderAccess().cluster.leader()).address;
  }

  async killLeader(): Promise<string> {
    const address = await this.leader();
    await this.#machines.get(address)!.kill();
    // Give the clients time to notice the closed connections. A write on a dead connection would have an unknown outcome.
    await sleep(realClock, DISCONNECT_DELAY_MS, true);
    await nextTurn();
    return address;
  }

  async restart(): Promise<void> {
    this.#checkOpen();
    await Promise.all([...this.#machines.values()].map(machine => machine.start()));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #leaderAccess(): LeaderAccess {
    return new LeaderAccess(this.#host, this.servers);
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new DqliteError('CLOSED', 'the test cluster was closed');
  }

  async #close(): Promise<void> {
    this.#isClosed = true;
    this.#keepAlive.cancel();
    await Promise.all(this.#clients.map(client => client.close({ timeoutMs: CLOSE_TIMEOUT_MS })));
    await Promise.all([...this.#machines.values()].map(machine => machine.destroy()));
    await Promise.all(this.#ports.map(port => port.close()));
    const [crash] = [...this.#machines.values()].flatMap(machine => machine.crashes);
    if (crash !== undefined) throw crash;
  }
}
