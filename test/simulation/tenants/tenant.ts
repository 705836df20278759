/**
 * The successive owners of two database names. Each step is retried until it succeeds, so the model always knows the rows.
 * Every value repeats a marker of its own, which must vanish once all the names that ever held it are erased.
 */

import assert from 'node:assert/strict';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { DqliteError, type Client, type Databases, type Erasure } from '../../../src/client/index.ts';
import { LeaderAccess, uploadChunk } from '../../../src/client/internal.ts';
import { forkInstantly } from '../../../src/recovery/index.ts';
import type { ClusterWorld } from '../cluster-world.ts';

export interface TenantStage {
  readonly world: ClusterWorld;
  readonly random: SeededRandom;
  readonly databases: Databases;
  count(what: string): void;
  nextMarker(): string;
  retried<T>(work: () => PromiseLike<T>): Promise<T>;
  /** Called when the last name that held these markers is erased. */
  checkErased(markers: readonly string[], erasure: Erasure): void;
}

const ROWS = 6;
const CLIENT = `token:${'a'.repeat(64)}`;

export class TenantDatabase {
  readonly name: string;
  /** The values by id. Undefined while the database does not exist. */
  rows: Map<number, string> | undefined = undefined;
  /** The markers that were stored under this name since its last erasure. */
  readonly markers: Set<string> = new Set();
  isFrozen = false;
  isGranted = false;
  /** Whether the grant belongs to a deleted database. It may stay in force only while nobody can create the name. */
  hasEndingGrant = false;
  readonly #stage: TenantStage;

  constructor(stage: TenantStage, name: string) {
    this.#stage = stage;
    this.name = name;
  }

  get db(): Client {
    return this.#stage.databases.get(this.name);
  }

  async write(): Promise<void> {
    const { random } = this.#stage;
    if (this.rows === undefined) {
      await this.#stage.retried(() => this.db.exec('CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, v)'));
      this.rows = new Map();
    }
    const [id, marker] = [random.below(ROWS), this.#stage.nextMarker()];
    const value = marker.padEnd(500).repeat(random.pick([1, 1, 20, 150]));
    this.markers.add(marker);
    await this.#stage.retried(() => this.db.exec('REPLACE INTO t VALUES (?, ?)', [id, value]));
    this.rows.set(id, value);
  }

  async verify(): Promise<void> {
    const { cluster } = this.#stage.databases;
    const [listed, frozen, { grants }] = await this.#stage.retried(() =>
      Promise.all([cluster.databases(), cluster.frozen(), cluster.permissions()]),
    );
    const hasGrant = grants.some(({ database }) => database === this.name);
    if (this.hasEndingGrant && !this.isFrozen && this.rows === undefined && hasGrant) {
      await this.#stage.world.sleep(100);
      return this.verify();
    }
    this.hasEndingGrant &&= this.isFrozen;
    assert.deepEqual(
      [listed.some(({ name }) => name === this.name), frozen.includes(this.name), hasGrant],
      [this.rows !== undefined, this.isFrozen, this.isGranted || this.hasEndingGrant],
      `the existence, freeze or grant of ${this.name} is wrong`,
    );
    if (this.rows !== undefined)
      assert.deepEqual(
        await this.#stage.retried(() => rowsOf(this.db)),
        this.rows,
        `the rows of ${this.name} are wrong`,
      );
  }
}

async function rowsOf(db: Pick<Client, 'query'>): Promise<Map<number, string>> {
  return new Map((await db.query<{ id: number; v: string }>('SELECT id, v FROM t')).map(({ id, v }) => [id, v]));
}

export class Tenant {
  readonly databases: readonly TenantDatabase[];
  readonly #stage: TenantStage;

  constructor(stage: TenantStage, name: string) {
    this.#stage = stage;
    this.databases = ['a', 'b'].map(suffix => new TenantDatabase(stage, name + suffix));
  }

  async step(): Promise<void> {
    const stage = this.#stage;
    const database = stage.random.pick(this.databases);
    const other = this.databases.find(each => each !== database)!;
    const { cluster } = stage.databases;
    const { name, isFrozen } = database;
    const exists = database.rows !== undefined;
    const canCopy = exists && other.rows === undefined && !other.isFrozen;
    const steps = {
      write: !isFrozen && (() => this.#write(database)),
      grant: exists && (() => this.#grant(database)),
      quota: exists && !isFrozen && (() => this.#exceedQuota(database)),
      freeze: exists && (() => this.#freeze(database)),
      unfreeze: isFrozen && (() => stage.retried(() => cluster.unfreeze(name)).then(() => (database.isFrozen = false))),
      fork: canCopy && (() => this.#fork(database, other)),
      move: canCopy && (() => this.#move(database, other)),
      delete: exists && (() => this.#delete(database)),
      erase: database.markers.size > 0 && (() => this.erase(database)),
      'erase while reading': exists && (() => this.#eraseWhileReading(database)),
    };
    const [what, run] = stage.random.pick(
      Object.entries(steps).flatMap(([key, work]) => (work ? [[key, work] as const] : [])),
    );
    stage.world.trace(`${name}: ${what}`);
    await run();
    stage.count(what);
    await database.verify();
  }

  async #write(database: TenantDatabase): Promise<void> {
    do await database.write();
    while (this.#stage.random.chance(0.7));
  }

  async #grant(database: TenantDatabase): Promise<void> {
    const { cluster } = this.#stage.databases;
    await this.#stage.retried(() => cluster.grant({ client: CLIENT, database: database.name, right: 'owner' }));
    database.isGranted = true;
  }

  async #exceedQuota({ name, db, markers }: TenantDatabase): Promise<void> {
    const stage = this.#stage;
    const { cluster } = stage.databases;
    const marker = stage.nextMarker();
    // The rejected transaction can spill to the page file.
    markers.add(marker);
    await stage.retried(() => cluster.setQuota(name, 500_000));
    await stage.retried(() =>
      db.exec('INSERT INTO t VALUES (-1, ?)', [marker.padEnd(1000).repeat(700)]).then(
        () => assert.fail(`${name} has exceeded its quota`),
        (error: DqliteError) => /quota/.test(error.message) || Promise.reject(error),
      ),
    );
    await stage.retried(() => cluster.removeQuota(name));
  }

  async #freeze(database: TenantDatabase): Promise<void> {
    await this.#stage.retried(() => this.#stage.databases.cluster.freeze(database.name));
    database.isFrozen = true;
  }

  async #fork(source: TenantDatabase, target: TenantDatabase): Promise<void> {
    const { clientHost: host, servers } = this.#stage.world;
    await this.#stage.retried(() => forkInstantly(source.name, { host, servers, database: target.name }));
    copyModel(source, target);
  }

  /** The steps of a move between clusters, with another name in place of the other cluster. */
  async #move(source: TenantDatabase, target: TenantDatabase): Promise<void> {
    const { world, databases } = this.#stage;
    await this.#freeze(source);
    await this.#stage.retried(async () => {
      const { content } = (await databases.cluster.dump(source.name))[0]!;
      const connection = await new LeaderAccess(world.clientHost, world.servers).connect();
      const chunk = { database: target.name, content, isLast: true, replacesDatabase: true };
      await uploadChunk(connection, chunk).finally(() => connection.close());
    });
    copyModel(source, target);
    await this.#delete(source);
  }

  async #delete(database: TenantDatabase): Promise<void> {
    await this.#stage.retried(() =>
      this.#stage.databases
        .delete(database.name)
        .catch((error: DqliteError) => error.sqliteName === 'SQLITE_CANTOPEN' || Promise.reject(error)),
    );
    database.rows = undefined;
    database.hasEndingGrant = database.isGranted;
    database.isGranted = false;
  }

  async erase(database: TenantDatabase): Promise<void> {
    const erasure = await this.#stage.retried(() => this.#stage.databases.delete(database.name, { erase: true }));
    const held = [...database.markers];
    database.markers.clear();
    database.rows = undefined;
    database.isGranted = database.hasEndingGrant = false;
    this.#stage.checkErased(
      held.filter(marker => !this.databases.some(({ markers }) => markers.has(marker))),
      erasure,
    );
  }

  /** A transaction that began earlier must keep its rows, unless a fault ends it. */
  async #eraseWhileReading(database: TenantDatabase): Promise<void> {
    const { world, random } = this.#stage;
    const { db, rows } = database;
    let erasing: Promise<void> | undefined;
    const reading = db.transaction(
      async transaction => {
        await transaction.query('SELECT 1 FROM sqlite_schema');
        erasing = this.erase(database).catch((error: Error) => world.violated(error));
        await world.sleep(random.below(4000));
        assert.deepEqual(await rowsOf(transaction), rows, 'a reader has lost its rows');
        this.#stage.count('rows read during an erasure');
      },
      { mode: 'deferred' },
    );
    await reading.catch((error: unknown) => error instanceof DqliteError || Promise.reject(error));
    await erasing;
  }
}

function copyModel(source: TenantDatabase, target: TenantDatabase): void {
  target.rows = new Map(source.rows);
  for (const marker of source.markers) target.markers.add(marker);
}
