/**
 * An application that writes its epoch to two databases. It runs on a simulated machine of its own, so it can outlive its
 * supervisor, and can be paused and partitioned separately.
 */

import { Client } from '../../../src/client/client.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { simulatedHost, type SimulatedHost } from '../../../src/base/simulation/index.ts';
import type { ClusterWorld, Member } from '../cluster-world.ts';
import { IdleInstance, KILLED } from './world.ts';

export const DATABASES = ['one', 'two'] as const;
export const SCHEMA = 'CREATE TABLE w (position INTEGER PRIMARY KEY, epoch, id, ballast)';
const INSERT = 'INSERT INTO w (epoch, id) VALUES (?, ?)';
const TIMEOUTS = { acquireTimeoutMs: 1500, connectTimeoutMs: 500, checkIntervalMs: 500, busyTimeoutMs: 1000 };

export interface Stage {
  readonly seed: number;
  readonly world: ClusterWorld;
  readonly random: SeededRandom;
  count(what: string): void;
}

export class Writer extends IdleInstance {
  readonly host: SimulatedHost;
  /** The ids of its acknowledged writes, by database. */
  readonly acknowledged: Map<string, number[]> = new Map(DATABASES.map(name => [name, []]));
  /** The number of rows of earlier epochs that it found at its start, by database. */
  readonly inherited: Map<string, number> = new Map();
  /** Only the server can stop it, as if the supervisor and the guard had failed. */
  isOrphan = false;
  readonly #stage: Stage;
  #lastId = 0;

  constructor(stage: Stage, member: Member, epoch: string | undefined) {
    const { world, seed } = stage;
    super(world, member, epoch, 20);
    this.#stage = stage;
    this.host = simulatedHost({
      seed,
      scheduler: world.scheduler,
      network: world.network,
      machine: `app${this.epoch}`,
    });
    const onFenced = (): void => {
      if (!this.hasEnded) stage.count('terminated by the fence');
      this.exit(KILLED);
    };
    for (const database of DATABASES) {
      const db = Client.create({ servers: world.servers, database, epoch, onFenced, ...TIMEOUTS }, this.host);
      for (let i = 0; i < 2; i++) this.#work(db, database).catch((error: Error) => world.violated(error));
    }
  }

  override exit(...exit: Parameters<IdleInstance['exit']>): void {
    if (this.hasEnded) return;
    super.exit(...exit);
    this.host.kill();
  }

  override kill(): void {
    if (!this.isOrphan) super.kill();
  }

  async #work(db: Client, database: string): Promise<void> {
    const { random } = this.#stage;
    for (; !this.hasEnded; await this.#sleep(random.float() * 500)) {
      try {
        if (!this.inherited.has(database)) {
          const [row] = await db.query<{ n: number }>('SELECT count(*) n FROM w WHERE epoch < ?', [this.epoch]);
          if (!this.inherited.has(database)) this.inherited.set(database, row!.n);
        }
        const id = ++this.#lastId;
        const [kind, write] = random.pick(Object.entries(this.#writes));
        await write(db, [this.epoch, id]);
        this.acknowledged.get(database)!.push(id);
        this.#stage.count(`acknowledged: ${kind}`);
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
      }
    }
  }

  readonly #writes: Readonly<Record<string, (db: Client, values: number[]) => Promise<unknown>>> = {
    autocommit: (db, values) => db.exec(INSERT, values),
    'in parts': (db, values) =>
      db.batch([
        { sql: INSERT, parameters: values },
        'UPDATE w SET ballast = NULL WHERE ballast IS NOT NULL',
        'UPDATE w SET ballast = randomblob(40000) WHERE position = 1',
      ]),
    transaction: (db, values) => this.#transaction(db, values, 'immediate'),
    optimistic: (db, values) => this.#transaction(db, values, 'concurrent'),
  };

  #transaction(db: Client, values: number[], mode: 'immediate' | 'concurrent'): Promise<void> {
    return db.transaction(
      async transaction => {
        await transaction.exec(INSERT, values);
        await this.#sleep(this.#stage.random.float() * 200);
      },
      { mode },
    );
  }

  #sleep(ms: number): Promise<void> {
    return new Promise(resolve => void this.host.clock.setTimer(ms, resolve));
  }
}
