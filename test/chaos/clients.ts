/** The simulation's clients on a real network, where a connection can be silent for as long as a machine is unreachable. */

import { setTimeout as sleep } from 'node:timers/promises';
import { createClient, DqliteError, type Cluster } from '../../src/client/index.ts';
import { nodejsHost } from '../../src/base/host/node.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { EmbeddedWorker, type EmbeddedClient } from '../simulation/embedded-worker.ts';
import { SUMMARY, type History } from '../simulation/history.ts';
import { SharedSockets } from '../simulation/shared-sockets.ts';
import { SimulatedClient } from '../simulation/simulated-client.ts';
import { SyncWorker, type SyncApplication } from '../simulation/sync-worker.ts';
import { TransactionWorker } from '../simulation/transaction-worker.ts';
import { Worker } from '../simulation/worker.ts';
import { CuttableNet } from '../support/cluster/cluster.ts';
import { within } from '../support/wait.ts';

/** Clients drop a connection after waiting this long. */
const PATIENCE_MS = 4000;
/** A response or a connection error must arrive within this time. */
const ANSWER_MS = 30_000;
/** Clients pause longer between requests than in the simulation, but never keep a transaction open for long. */
const PACE = 4;
const MAX_REST_MS = 40;
const MAX_IDLE_MS = 8000;
const RETRY_MS = 100;

export interface ClientsOptions {
  readonly count: number;
  readonly seed: number;
  readonly history: History;
  readonly addresses: () => readonly string[];
  /** Threads with the synchronous driver, by name. */
  readonly applications: ReadonlyMap<string, SyncApplication>;
  /** Whether one more client runs transactions through the product's client, which looks up the outcome of a lost COMMIT. */
  readonly hasTransactionWorker?: boolean;
  /** Clients of `node.connect`, by name. */
  readonly embedded?: ReadonlyMap<string, EmbeddedClient>;
  /** Whether disks may be full or fail. */
  readonly hasDiskFaults?: boolean;
  readonly trace: (line: string) => void;
  readonly counted: (what: string) => void;
}

export class Clients {
  readonly #workers: readonly Worker[];
  readonly #otherWorkers: readonly (SyncWorker | TransactionWorker | EmbeddedWorker)[];
  readonly #ended: Promise<unknown>;

  constructor(options: ClientsOptions) {
    const {
      count,
      seed,
      history,
      addresses,
      applications,
      embedded = new Map<string, never>(),
      trace,
      counted,
    } = options;
    // Nodes stop and leaders change, but no read is slow.
    const causes = ['failover', 'closing', ...(options.hasDiskFaults === true ? ['full', 'error'] : [])];
    const sharedNet = new CuttableNet(nodejsHost().net);
    const sockets = new SharedSockets(sharedNet, nodejsHost().clock, () => counted('channels'));
    this.#workers = Array.from({ length: count }, (_, number) => {
      const usesChannels = number % 2 === 0;
      const net = usesChannels ? sharedNet : new CuttableNet(nodejsHost().net);
      const surroundings = {
        net,
        sockets: usesChannels ? sockets : undefined,
        trace,
        get addresses() {
          return addresses();
        },
        sleep: (ms: number) => sleep(Math.min(ms * PACE, MAX_REST_MS)),
        answered: async <Result>(work: Promise<Result>, what: string): Promise<Result> => {
          const patience = setTimeout(() => net.reset(), PATIENCE_MS);
          try {
            return await within(work, what, ANSWER_MS);
          } finally {
            clearTimeout(patience);
          }
        },
        explains: (what: string) => causes.includes(what),
      };
      return new Worker(`client ${number}`, history, surroundings, new SeededRandom(seed + number));
    });
    const syncWorkers = [...applications].map(([name, application], number) =>
      syncWorker(name, application, new SeededRandom(seed + count + number), options),
    );
    const embeddedWorkers = [...embedded].map(([name, db], number) => {
      const random = new SeededRandom(seed + count + applications.size + 1 + number);
      return new EmbeddedWorker(name, db, history, { sleep, count: counted, trace }, random);
    });
    const transactionWorkers = options.hasTransactionWorker === true ? [transactionWorker(options)] : [];
    this.#otherWorkers = [...syncWorkers, ...transactionWorkers, ...embeddedWorkers];
    this.#ended = Promise.all([...this.#workers, ...this.#otherWorkers].map(worker => worker.run()));
  }

  /** Rejects if a client receives an incorrect response. */
  get ended(): Promise<unknown> {
    return this.#ended;
  }

  stop(): Promise<unknown> {
    for (const worker of this.#workers) worker.stop();
    for (const worker of this.#otherWorkers) worker.isOver = true;
    return this.#ended;
  }
}

/** Retries the work until it completes without a leader change. */
export async function withLeader(
  admin: Cluster,
  database: string,
  work: (client: SimulatedClient) => Promise<unknown>,
): Promise<void> {
  for (const endMs = performance.now() + ANSWER_MS; ; await sleep(RETRY_MS)) {
    try {
      const client = await SimulatedClient.open(nodejsHost().net, (await admin.leader()).address, database);
      await work(client).finally(() => client.close());
      return;
    } catch (error) {
      if (!(error instanceof DqliteError) || performance.now() > endMs) throw error;
    }
  }
}

function transactionWorker({ addresses, history, seed, count, applications }: ClientsOptions): TransactionWorker {
  const db = createClient({ servers: addresses(), database: history.name, timeoutMs: ANSWER_MS });
  const random = new SeededRandom(seed + count + applications.size);
  return new TransactionWorker('lazy', db, history, random, ms => sleep(ms * PACE));
}

function syncWorker(
  name: string,
  thread: SyncApplication,
  random: SeededRandom,
  { history, trace, counted }: ClientsOptions,
): SyncWorker {
  const application: SyncApplication = {
    get life() {
      return thread.life;
    },
    execute: order => {
      // The leader lacks this function, so the driver must run the read on its replica.
      const isRead = order.isTransaction !== true && order.statements[0]![0] === SUMMARY;
      const isLocal = isRead && order.reads !== 'local' && random.chance(0.5);
      const statements = isLocal ? ([[`${SUMMARY} WHERE twice(1) = 2`]] as const) : order.statements;
      return thread.execute({ ...order, statements, database: history.name });
    },
  };
  // An idle application still has the connection and the leader of an earlier term.
  const pause = (): Promise<void> => sleep(random.below(random.chance(0.05) ? MAX_IDLE_MS : 5 * MAX_REST_MS));
  return new SyncWorker(name, application, history, { pause, explains: () => false, count: counted, trace }, random);
}
