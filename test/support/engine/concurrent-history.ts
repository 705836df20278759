/**
 * Concurrent transactions at random, compared with a serial run of those that were committed, in the order of their
 * commits, on a plain SQLite connection. What a client sends next depends on all answers that it has had, so a
 * transaction with one wrong answer becomes another transaction.
 *
 * All answers are compared, rowids included, and the final content of the tables.
 */

import assert from 'node:assert/strict';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import type { ClientCounters, SqlConnection } from '../../../src/core/sqlite/index.ts';
import { attempt, run, World } from '../../../src/core/sqlite/sqlite.test.helpers.ts';
import { EngineWorld, type EngineClient, type Outcome } from './engine-world.ts';

const NAME = 'history';
const SCHEMA = `CREATE TABLE a (id INTEGER PRIMARY KEY, x INT, y INT CHECK (y < 50));
  CREATE TABLE b (id INTEGER PRIMARY KEY AUTOINCREMENT, a REFERENCES a (id) DEFERRABLE INITIALLY DEFERRED, z INT UNIQUE);
  CREATE TABLE log (id INTEGER PRIMARY KEY, m);
  CREATE TABLE r (id INTEGER PRIMARY KEY, n INT);
  CREATE TRIGGER ta AFTER UPDATE ON a BEGIN INSERT INTO log (m) VALUES (new.x || '-' || (SELECT count(*) FROM b)); END;
  CREATE TRIGGER tr AFTER INSERT ON r WHEN new.n > 0 BEGIN INSERT INTO r (n) VALUES (new.n - 1); END;
  INSERT INTO a VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3), (4, 4, 4), (5, 0, 5), (6, 1, 6);
  INSERT INTO b (a, z) VALUES (1, 1), (2, 2), (3, 3)`;
const TABLES = ['a', 'b', 'log', 'r', 'n0', 'n1', 'sqlite_sequence'];

interface Step {
  readonly sql: string;
  readonly isQuery: boolean;
}

const exec = (sql: string): Step => ({ sql, isQuery: false });
const query = (sql: string): Step => ({ sql, isQuery: true });

type Maker = (random: SeededRandom) => Step;
const some = (random: SeededRandom): number => 1 + random.below(6);
const MAKERS: readonly Maker[] = [
  random => exec(`UPDATE a SET x = (SELECT max(z) FROM b) WHERE id = ${some(random)}`),
  random => exec(`DELETE FROM b WHERE z > 3 AND a = ${some(random)}`),
  random => exec(`INSERT INTO log (m) SELECT x FROM a WHERE y > ${some(random)}`),
  random => exec(`INSERT INTO b (a, z) VALUES (${1 + random.below(9)}, ${random.below(30)})`),
  random => exec(`INSERT OR REPLACE INTO b (a, z) VALUES (${some(random)}, ${random.below(30)})`),
  random => exec(`INSERT INTO b (a, z) VALUES (1, ${random.below(9)}) ON CONFLICT (z) DO UPDATE SET a = a % 6 + 1`),
  random => exec(`INSERT INTO log VALUES (NULL, 'm${random.below(9)}')`),
  random => exec(`UPDATE a SET y = y + ${some(random)} WHERE x = ${random.below(5)}`),
  random => query(`SELECT id, x FROM a WHERE x >= ${random.below(4)} ORDER BY id`),
  random => query(`SELECT id, m FROM log ORDER BY id DESC LIMIT ${some(random)}`),
  random => query(`UPDATE a SET x = x + 1 WHERE id = ${some(random)} RETURNING x, y`),
  random => query(`INSERT INTO log (m) VALUES (${random.below(9)}) RETURNING id, m`),
  () => exec('SAVEPOINT s'),
  () => exec('ROLLBACK TO s'),
  () => exec('RELEASE s'),
  () => exec("INSERT INTO log (m) VALUES ('rowid ' || last_insert_rowid())"),
  () => exec("INSERT INTO log (m) VALUES ('changes ' || changes() || ' ' || total_changes())"),
  random => exec(`INSERT INTO r (n) VALUES (${random.below(3)})`),
  random => exec(`CREATE TABLE IF NOT EXISTS n${random.below(2)} (id INTEGER PRIMARY KEY, q)`),
  random => exec(`INSERT INTO n${random.below(2)} (q) VALUES (1)`),
  random => query(`PRAGMA table_info(n${random.below(2)})`),
];
/** These change the database outside of concurrent transactions. */
const ALONE: readonly number[] = [0, 1, 2, 3, 4, 5, 6, 7, 17];

/** Reported at COMMIT, or by an earlier statement that needed the lock. */
const CONFLICT: ReadonlySet<number> = new Set([517, 516]);
const NEEDS_LOCK = /^(?:CREATE|PRAGMA)/;

interface Answered extends Step {
  readonly outcome: Outcome;
}

class Player {
  readonly client: EngineClient;
  readonly random: SeededRandom;
  /** This client's counters in the reference. */
  counters: ClientCounters = { lastInsertId: 0n, changes: 0, totalChanges: 0 };
  steps: Answered[] = [];
  isOpen = false;
  /** A reference connection that reads the version on which the open transaction began. */
  readonly snapshot: SqlConnection;

  constructor(client: EngineClient, seed: number, snapshot: SqlConnection) {
    this.client = client;
    this.random = new SeededRandom(seed);
    this.snapshot = snapshot;
  }

  /** Returns the next statement, which depends on all responses so far. */
  next(): Step {
    let hash = this.random.uint32();
    for (const { outcome } of this.steps)
      for (const c of describe(outcome)) hash = Math.imul(hash, 31) + c.charCodeAt(0);
    return new SeededRandom(hash).pick(MAKERS)(new SeededRandom(hash + 1));
  }
}

function describe(outcome: Outcome): string {
  return JSON.stringify(outcome, (_, value: unknown) => (typeof value === 'bigint' ? String(value) : value));
}

export interface Counts {
  committed: number;
  conflicts: number;
  alone: number;
}

export class ConcurrentHistory {
  readonly #world: EngineWorld;
  readonly #serial: SqlConnection;
  readonly #reference: World;
  readonly counts: Counts = { committed: 0, conflicts: 0, alone: 0 };

  private constructor(world: EngineWorld, reference: World) {
    this.#world = world;
    this.#reference = reference;
    this.#serial = reference.connect();
    run(this.#serial, SCHEMA);
  }

  /** Runs transactions until `count` have ended. Rejects on a mismatch. */
  static async play(seed: number, count: number): Promise<Counts> {
    const history = new ConcurrentHistory(await EngineWorld.create(), await World.create());
    try {
      history.#play(new SeededRandom(seed), count);
    } catch (error) {
      throw new Error(`SEED=${seed}: ${error instanceof Error ? error.message : String(error)}`, { cause: error });
    }
    return history.counts;
  }

  #play(random: SeededRandom, count: number): void {
    const world = this.#world;
    world.exec(world.connect(NAME), SCHEMA);
    const fresh = (snapshot: SqlConnection): Player => new Player(world.connect(NAME), random.uint32(), snapshot);
    const players = Array.from({ length: 2 + random.below(5) }, () => fresh(this.#reference.connect()));
    const { counts } = this;
    while (counts.committed + counts.conflicts < count) {
      const position = random.below(players.length);
      const player = players[position]!;
      if (random.chance(0.1)) world.settle();
      if (!player.isOpen && random.chance(0.2)) {
        if (!this.#alone(player)) players[position] = fresh(player.snapshot);
      } else if (!player.isOpen) this.#begin(player);
      else if (player.steps.length < 1 + random.below(5) && this.#step(player, player.next())) continue;
      else if (!this.#commit(player)) players[position] = fresh(player.snapshot);
    }
    for (const player of players) if (player.isOpen) this.#commit(player);
    this.#compareTables(world.connect(NAME));
    world.settle();
    world.close();
    this.#reference.closeAll();
  }

  #ask(player: Player, { sql, isQuery }: Step): Outcome {
    if (isQuery) player.client.query(sql);
    else player.client.exec(sql);
    this.#world.settle();
    return player.client.take();
  }

  #begin(player: Player): void {
    const { kind } = this.#ask(player, exec('BEGIN CONCURRENT'));
    assert.equal(kind, 'result');
    player.isOpen = true;
    player.steps = [];
    run(player.snapshot, 'BEGIN; SELECT count(*) FROM a');
    // The engine chooses the version with the first statement.
    this.#step(player, query('SELECT count(*) FROM a'));
  }

  /** Returns whether others can write before the transaction ends. */
  #step(player: Player, step: Step): boolean {
    player.steps.push({ ...step, outcome: this.#ask(player, step) });
    return !NEEDS_LOCK.test(step.sql);
  }

  /** Returns whether the client can continue. After a conflict, another client replaces it. */
  #commit(player: Player): boolean {
    try {
      return this.#commitAndCompare(player);
    } finally {
      if (!player.snapshot.autocommit) run(player.snapshot, 'ROLLBACK');
    }
  }

  #commitAndCompare(player: Player): boolean {
    const outcome = this.#ask(player, exec('COMMIT'));
    player.isOpen = false;
    if (outcome.kind === 'failure' && CONFLICT.has(outcome.code)) {
      this.counts.conflicts++;
      player.client.close();
      return false;
    }
    this.counts.committed++;
    const steps = [exec('BEGIN'), ...player.steps, { ...exec('COMMIT'), outcome }];
    // A read-only transaction is serialized at its start. Other statements may have failed to compile.
    const isRead = player.steps.every(
      ({ sql, outcome: answer }) =>
        /^(?:SELECT|SAVEPOINT|RELEASE|ROLLBACK)/.test(sql) || (answer.kind === 'failure' && answer.code === 1),
    );
    this.#repeat(player, isRead ? steps.slice(1) : steps, isRead ? player.snapshot : this.#serial);
    if (outcome.kind !== 'failure') return true;
    run(this.#serial, 'ROLLBACK');
    player.client.close();
    return false;
  }

  /** Returns whether the client can continue. A rolled-back insert leaves its rowid in the counters. */
  #alone(player: Player): boolean {
    const step = MAKERS[player.random.pick(ALONE)]!(player.random);
    const outcome = this.#ask(player, step);
    this.#repeat(player, [{ ...step, outcome }]);
    this.counts.alone++;
    if (outcome.kind === 'failure') player.client.close();
    return outcome.kind !== 'failure';
  }

  /** Replays the client's statements on the plain connection, and compares the results. */
  #repeat(player: Player, steps: readonly (Step | Answered)[], serial: SqlConnection = this.#serial): void {
    serial.loadCounters(player.counters);
    for (const step of steps) {
      const outcome = 'outcome' in step ? step.outcome : undefined;
      const { rows, code, message } = attempt(serial, step.sql);
      if (outcome === undefined) continue;
      const context = [...steps.map(({ sql }) => sql), `at ${step.sql}`].join('; ');
      if (outcome.kind === 'failure') assert.deepEqual([code, message], [outcome.code, outcome.message], context);
      else if (outcome.kind === 'rows') assert.deepEqual(rows, outcome.rows, context);
      else if (outcome.kind === 'result') {
        const { changes, lastInsertId } = serial;
        assert.deepEqual([message, changes, lastInsertId], [undefined, outcome.changes, outcome.lastInsertId], context);
      }
    }
    const { lastInsertId, changes, totalChanges } = serial;
    player.counters = { lastInsertId, changes, totalChanges };
  }

  #compareTables(client: EngineClient): void {
    for (const table of TABLES) {
      const { rows } = attempt(this.#serial, `SELECT * FROM ${table}`);
      if (rows !== undefined) assert.deepEqual(this.#world.query(client, `SELECT * FROM ${table}`), rows, table);
    }
    assert.deepEqual(this.#world.query(client, 'PRAGMA integrity_check'), [['ok']]);
  }
}
