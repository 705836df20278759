/** Three simulated voters with the tables `a` and `b`, for tests of transactions that run in the application's thread. */

import assert from 'node:assert/strict';
import { Client } from '../../../src/client/client.ts';
import type { ConnectOptions } from '../../../src/client/index.ts';
import { Session } from '../../../src/core/engine/index.ts';
import { grantReceiverOf } from '../../../src/node/node.ts';
import type { TransactionPlacement } from '../../../src/protocol/wire/index.ts';
import { ClusterWorld, type ClusterWorldOptions, type Member } from '../cluster-world.ts';
import { watch } from '../page-events.ts';
import { watchPlacements } from '../placements.ts';

export const DATABASE = 'app.db';
export const LATENCY_MS = 2;
export const DISK_MS = 0.1;
export const IDLE_TIMEOUT_MS = 1000;
/** By then, a follower gets the leader's commits without delay, and waits for its replica. */
const WARM_MS = 1500;
const SCENARIO_MS = 120_000;

type Queries = Pick<Client, 'query'>;

/** Reads the only row of a table. */
export async function valueOf(db: Queries, table: 'a' | 'b'): Promise<number> {
  return (await db.query<{ n: number }>(`SELECT n FROM ${table}`))[0]!.n;
}

export class GrantWorld extends ClusterWorld {
  /** A client on a machine without a node. */
  readonly outside: Client = this.client();
  /** The leader's session of the latest GRANT. */
  holder: Session | undefined = undefined;
  readonly #placements: TransactionPlacement[] = [];

  static async run(
    scenario: (world: GrantWorld) => Promise<void>,
    options?: Partial<ClusterWorldOptions>,
  ): Promise<void> {
    const world = new GrantWorld(
      {
        ...{ seed: 1, nodes: 3, snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 },
        ...{ hasDefaultTimes: true, lockTimeouts: { transactionIdleTimeoutMs: IDLE_TIMEOUT_MS } },
        ...{ fileLatencyMs: () => DISK_MS, latencyMs: () => LATENCY_MS, ...options },
      },
      () => {},
    );
    const live = async (): Promise<void> => {
      await world.found();
      await world.outside.exec(
        'CREATE TABLE a (n); CREATE TABLE b (n); INSERT INTO a VALUES (0); INSERT INTO b VALUES (0)',
      );
      await scenario(world);
    };
    const restores = [
      watchPlacements(placement => world.#placements.push(placement)),
      watch(Session, 'beginImmediate', (_, session) => (world.holder = session)),
    ];
    try {
      await world.scheduler.run(Promise.race([world.answered(live(), 'the scenario', SCENARIO_MS), world.violation]));
    } finally {
      for (const restore of restores) restore();
    }
  }

  client(options?: Partial<ConnectOptions>): Client {
    return Client.create({ servers: this.servers, database: DATABASE, ...options }, this.clientHost);
  }

  get followers(): Member[] {
    return this.members.filter(member => member !== this.leader());
  }

  /** Returns where the transactions since the last call have run. */
  takePlacements(): TransactionPlacement[] {
    return this.#placements.splice(0);
  }

  /** Returns a client of `node.connect` whose next transaction runs in its thread. */
  async embedded(member: Member = this.followers[0]!): Promise<Client> {
    return this.warmUp(await member.node!.connect(DATABASE));
  }

  /**
   * Returns a client that outlives the member's node, like that of `embed`. It connects from the clients' machine, so it still
   * reaches the leader when the node does not.
   */
  lasting(member: Member): Client {
    const host = Object.defineProperty(Object.assign({}, this.clientHost), 'grantReceiver', {
      get: () => member.node && grantReceiverOf(member.node),
    });
    return Client.create({ servers: this.servers, database: DATABASE }, host);
  }

  /** Runs transactions that read no table, until they run in the client's thread. */
  async warmUp(db: Client): Promise<Client> {
    for (const pauseMs of [100, 100, WARM_MS, 0]) {
      await db.transaction(tx => tx.query('SELECT 1'));
      await this.sleep(pauseMs);
    }
    assert.equal(this.takePlacements().at(-1), 'local');
    return db;
  }

  /** Resolves with the result of `work`, and with its duration. */
  async timed<Result>(work: () => PromiseLike<Result>): Promise<[Result, number]> {
    const startMs = this.scheduler.nowMs;
    return [await work(), this.scheduler.nowMs - startMs];
  }

  /** No entry commits until the returned function is called. Leadership can still be confirmed. */
  stallCommits(): () => void {
    for (const { host } of this.members) host.files.delay({ ms: Infinity, kinds: ['write', 'sync'] });
    return () => this.members.forEach(({ host }) => host.files.heal());
  }

  /** Partitions a member from the other members, but not from the clients' machine. */
  cutOff(member: Member): void {
    const others = this.members.filter(other => other !== member).map(({ machine }) => machine);
    this.network.partition([member.machine], others);
  }

  async until(isSo: () => boolean): Promise<void> {
    while (!isSo()) await this.sleep(1);
  }
}
