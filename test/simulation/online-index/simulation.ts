/** A seeded run of online index builds on three nodes that use the page file. Each build has writers and one disturbance. */

import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { DqliteError, type Client } from '../../../src/client/index.ts';
import { buildIndexes } from '../../../src/client/migrations/online.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { randomStreamFor } from '../../../src/base/simulation/index.ts';
import { quoteName } from '../../../src/base/sql/quote.ts';
import { IndexWorkload } from '../../core/engine/online-index/workload.ts';
import type { ClusterWorld } from '../cluster-world.ts';
import { clientOf, feedWorld } from '../feed-simulation.ts';
import { watchMovedTransactions } from '../moved-transactions.ts';
import { Paging } from '../paging.ts';
import { BuildWatch, type BuildEvent } from './build-watch.ts';
import { contentOf, type DatabaseContent } from './database-file.ts';
import { DISTURBANCES, retried, type Disturbance, type Scene } from './disturbances.ts';
import { LEDGER_SCHEMA, Writers } from './writers.ts';

const BUILDS_PER_SEED = 4;
/** The random writes can cause these errors in any build. */
const CAUSED_BY_WRITERS = /UNIQUE constraint failed: (?!build|.*dqlite)|writers change rows faster/;
/** Most disturbances begin early enough to affect the build. The others race with its last commit. */
const EARLY_TRIGGERS: readonly BuildEvent[] = ['step starts', 'staging commit'];
const LATE_TRIGGERS: readonly BuildEvent[] = ['last step starts', 'last commit'];
const ROUND_MS = 400_000;
const POLL_MS = 50;
/** A check of a replica gets no response if the machine loses power. */
const CHECK_MS = 1000;

type Count = (what: string) => void;

class Run {
  readonly #world: ClusterWorld;
  readonly #random: SeededRandom;
  readonly #watch: BuildWatch;
  readonly #count: Count;
  readonly #workload: IndexWorkload;
  readonly #db: Client;
  readonly #writers: Writers;

  constructor(world: ClusterWorld, random: SeededRandom, watch: BuildWatch, count: Count) {
    this.#world = world;
    this.#random = random;
    this.#watch = watch;
    this.#count = count;
    this.#workload = new IndexWorkload(random);
    this.#db = clientOf(world);
    this.#writers = new Writers(world, random, this.#workload, count);
  }

  async play(disturbances: readonly string[]): Promise<void> {
    await this.#exec(`${this.#workload.setup()} ${LEDGER_SCHEMA};
      CREATE TABLE build (number INTEGER PRIMARY KEY); CREATE TABLE barrier (id INTEGER PRIMARY KEY, v);
      WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 200)
      INSERT INTO ledger SELECT -i, printf('%d %.300c', i * 5, 'n') FROM n`);
    for (const [number, name] of disturbances.entries())
      await this.#world.answered(this.#round(number, name), `build ${number} with ${name}`, ROUND_MS);
    await Promise.all([this.#db.close(), this.#writers.close()]);
  }

  async #round(number: number, name: string): Promise<void> {
    const disturbance = DISTURBANCES[name]!;
    const script = {
      record: `${this.#workload.record()} INSERT INTO build VALUES (${number});`,
      indexes: `${this.#workload.indexes()}\nCREATE INDEX ledger_note ON ledger (note);`,
    };
    const forkName = `fork-${number}`;
    const backup = disturbance.restores === true ? await this.#content('app') : undefined;
    const { error, wasDisturbed } = await this.#writers.during(this.#build(script, disturbance, backup, forkName));
    const description = `build ${number} with ${wasDisturbed ? name : 'nothing'}`;
    const outcome = error === undefined ? 'success' : `${error.code}: ${error.message}`;
    this.#world.trace(`${description}: ${outcome}`);
    this.#count(error === undefined ? 'successful builds' : 'failed builds');
    if (wasDisturbed) this.#count(name);
    const { causes, interrupts = false, restores = false } = wasDisturbed ? disturbance : ({} as Partial<Disturbance>);
    if (error !== undefined) {
      const isExplained = CAUSED_BY_WRITERS.test(error.message) || causes?.test(error.message) === true;
      assert.ok(isExplained || (interrupts && error.code !== 'SQLITE'), `${description}: ${outcome}`);
    }

    const isReleased = (): boolean => Object.values(this.#watch.held).every(count => count === 0);
    await this.#until(isReleased, () => `${description} still holds ${JSON.stringify(this.#watch.held)}`);
    const indexCount = script.indexes.match(/^CREATE (?:UNIQUE )?INDEX (?!IF NOT EXISTS)/gm)!.length;
    const isRecorded = async (database: string): Promise<boolean> => {
      const { records, indexes } = await this.#checkedContent(database);
      const hasRecord = records.includes(number);
      assert.equal(indexes.size, hasRecord ? indexCount : 0, `${description}: the indexes contradict the record`);
      return hasRecord;
    };
    const isBuilt = await isRecorded('app');
    if (error === undefined && !restores) assert.ok(isBuilt, `${description} succeeded without its record`);
    // `migrate` reports an SQLite error as not committed.
    if (error?.code === 'SQLITE' || error?.committed === false)
      assert.ok(!isBuilt, `${description} committed despite ${outcome}`);
    if (wasDisturbed && name === 'fork') {
      await isRecorded(forkName);
      await this.#overwriteFreePages(forkName);
      await isRecorded(forkName);
    }

    await this.#writers.writeOnEachPath();
    await this.#overwriteFreePages('app');
    await this.#compareAndDrop(await this.#checkedContent('app'));
  }

  /** Runs one build, and disturbs it at a random step. */
  async #build(
    script: Parameters<typeof buildIndexes>[1],
    disturbance: Disturbance,
    backup: DatabaseContent | undefined,
    forkName: string,
  ): Promise<{ error: DqliteError | undefined; wasDisturbed: boolean }> {
    const [world, random, watch, db] = [this.#world, this.#random, this.#watch, this.#db];
    const stagingPages = random.pick([2, 4, 12]);
    watch.stepLimits = { stagingPages, lastPages: random.pick([4 * stagingPages, 1024]) };
    await using connection = await retried(world, () => db.reserve());
    const canceling = new AbortController();
    const cancel = (): void => canceling.abort();
    const scene: Scene = { world, random, db, watch, leader: world.leader()!, backup: backup?.bytes, forkName, cancel };
    const disturb = async (): Promise<void> => {
      await world.sleep(random.float() * random.pick([0, 3, 15]));
      await disturbance.run(scene);
      if (backup !== undefined) this.#writers.forgetExcept(backup.ledger);
    };
    const violated = (error: unknown): void => world.violated(error as Error);
    const trigger = random.pick(random.chance(0.7) ? EARLY_TRIGGERS : LATE_TRIGGERS);
    let skipped = LATE_TRIGGERS.includes(trigger) ? 0 : random.below(4);
    let disturbing: Promise<void> | undefined;
    let checking: Promise<unknown> | undefined;
    watch.onEvent = event => {
      this.#count(event);
      if ((event === trigger && skipped-- === 0) || event === 'last commit') disturbing ??= disturb().catch(violated);
      if (event === 'staging commit' && random.chance(0.2))
        checking ??= this.#checkStaged().then(() => (checking = undefined), violated);
    };
    let error: DqliteError | undefined;
    try {
      await buildIndexes(connection.session, script, world.clientHost.clock, { signal: canceling.signal }, () => {});
    } catch (cause) {
      if (!(cause instanceof DqliteError)) throw cause;
      error = cause;
    }
    watch.onEvent = () => {};
    await Promise.all([disturbing, checking]);
    return { error, wasDisturbed: disturbing !== undefined };
  }

  async #checkStaged(): Promise<void> {
    const world = this.#world;
    // Let the commit reach the followers.
    await world.sleep(20);
    const checked = await Promise.race([world.checkIntegrity('app'), world.sleep(CHECK_MS)]);
    if (checked === world.members.length) this.#count('integrity checks after staging commits');
  }

  /** A live page on the freelist does visible damage only when a writer takes it. */
  async #overwriteFreePages(database: string): Promise<void> {
    const sql = `REPLACE INTO other SELECT 'filler', zeroblob(4096 * min(freelist_count, 400)) FROM pragma_freelist_count;
      DELETE FROM other WHERE k = 'filler'`;
    await retried(this.#world, async () => {
      const client = await this.#world.connect(database);
      await client.exec(sql).finally(() => client.close());
    });
  }

  /** `REINDEX` is a blocking build from the same rows. */
  async #compareAndDrop({ indexes }: DatabaseContent): Promise<void> {
    if (indexes.size === 0) return;
    const names = [...indexes.keys()].map(name => `main.${quoteName(name)}`);
    await this.#exec(names.map(name => `REINDEX ${name}`).join(';'));
    const blocking = await this.#content('app');
    for (const [name, entries] of indexes) {
      const expected = blocking.indexes.get(name)!;
      assert.equal(entries.length, expected.length, `the number of entries in ${name}`);
      const wrong = entries.findIndex((entry, i) => !isDeepStrictEqual(entry, expected[i]));
      assert.deepEqual(entries[wrong], expected[wrong], `entry ${wrong} of ${name} differs from a blocking build`);
    }
    this.#count('comparisons with a blocking build');
    await this.#exec(`${names.map(name => `DROP INDEX IF EXISTS ${name};`).join('')} DROP TABLE IF EXISTS tool`);
  }

  async #checkedContent(database: string): Promise<DatabaseContent> {
    const world = this.#world;
    const content = await this.#content(database);
    const isChecked = async (): Promise<boolean> => (await world.checkIntegrity(database)) === world.members.length;
    await this.#until(isChecked, () => `a replica of ${database} cannot be checked`);
    if (database === 'app') assert.deepEqual(this.#writers.contradictions(content.ledger), []);
    return content;
  }

  /** Waits until all replicas have the same bytes. */
  async #content(database: string): Promise<DatabaseContent> {
    const world = this.#world;
    // A commit decides the outcome of all earlier entries.
    await this.#exec('REPLACE INTO barrier VALUES (0, random())');
    let files: (Uint8Array | undefined)[] = [];
    const areEqual = async (): Promise<boolean> => {
      await world.sleep(POLL_MS);
      files = await Promise.all(world.members.map(member => world.dump(member, database)));
      return files.every(file => file !== undefined && Buffer.compare(file, files[0]!) === 0);
    };
    await this.#until(areEqual, () => `the replicas of ${database} differ`);
    return contentOf(files[0]!);
  }

  async #exec(sql: string): Promise<void> {
    await retried(this.#world, () => this.#db.exec(`BEGIN IMMEDIATE; ${sql}; COMMIT`));
  }

  async #until(isSo: () => boolean | Promise<boolean>, problem: () => string): Promise<void> {
    for (let attempt = 1; !(await isSo()); attempt++) {
      assert.ok(attempt < 60, problem());
      await this.#world.sleep(attempt * POLL_MS);
    }
  }
}

/** Consecutive seeds take the disturbances in turn, so a few seeds have all of them. */
function disturbancesOf(seed: number): string[] {
  const names = Object.keys(DISTURBANCES);
  return Array.from({ length: BUILDS_PER_SEED }, (_, i) => names[(seed * BUILDS_PER_SEED + i) % names.length]!);
}

/** Rejects if a check fails. */
export async function simulateBuilds(seed: number, count: Count): Promise<void> {
  const random = randomStreamFor(seed, 'online index');
  const paging = Paging.of({ seed, paged: true })!;
  const maxLatencyMs = random.pick([1, 5]);
  // The time limit ends a write whose runner hangs.
  const thresholds = { ...paging.options.thresholds, maxStatementMs: 1000 };
  const options = { seed, thresholds, snapshotThreshold: random.pick([20, 100]), divideBytes: 100_000 };
  const world = feedWorld({ ...options, latencyMs: () => 1 + random.below(maxLatencyMs) }, line => {
    const violation = paging.violationIn(line);
    if (violation !== undefined) world.violated(violation);
  });
  const watch = new BuildWatch(world);
  const stopMoving = watchMovedTransactions(count, randomStreamFor(seed, 'moves'));
  try {
    const live = world.found().then(() => new Run(world, random, watch, count).play(disturbancesOf(seed)));
    await world.scheduler.run(Promise.race([live, world.violation]));
  } finally {
    stopMoving();
    watch.close();
  }
}
