/**
 * Runs default and lazy transactions through a client of `node.connect`, checked against the history. Most of them run in the
 * application's thread (design rules, "Lock grants"), and some contain a statement that moves them to the leader.
 *
 * A transaction reads its tables one by one, with pauses, so that a page of another version shows as a mixed state. Its reads
 * count at once, even if it then fails.
 */

import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { SQLITE_CONSTRAINT, SQLITE_CORRUPT, SQLITE_ERROR } from '../../src/base/lib/sqlite-codes.ts';
import { SQLITE_BUSY_SNAPSHOT, SQLITE_MISUSE, SQLITE_NOTADB } from '../../src/base/lib/sqlite-codes.ts';
import type { Client } from '../../src/client/index.ts';
import { AT_PLACE, INSERT, SUMMARY, Violation, type History, type Transaction } from './history.ts';
import type { Value } from './simulated-client.ts';

/** No fault explains these. */
const NEVER: readonly number[] = [SQLITE_ERROR, SQLITE_CORRUPT, SQLITE_CONSTRAINT, SQLITE_MISUSE, SQLITE_NOTADB];
const NEVER_CODES: readonly string[] = ['PROTOCOL', 'USAGE'];
/** The leader's check of the base of shipped pages is a second line of defense, which a correct client never reaches. */
const STALE_BASE = /the transaction ran on a replica that/;
const AS_ARRAYS = { rows: 'array', integers: 'bigint' } as const;
const ROLLED_BACK = new DqliteError('ABORTED', 'rolled back by the application', { committed: false });
/** Each returns the number of transactions, from other pages than the others. */
const COUNTS = [
  'SELECT ifnull(max(seq), 0) FROM txn',
  'SELECT txns FROM tally',
  'SELECT count(*) FROM entry WHERE part = 1',
  'SELECT count(id) FROM txn WHERE id >= 0',
];

export type Values = readonly (number | Uint8Array)[];

export interface Statements {
  query(sql: string, values?: Values): Promise<Value[][]>;
  /** Resolves with the last inserted rowid. */
  exec(sql: string, values?: Values): Promise<number>;
  /** Runs a write in a nested transaction, and rolls that back. */
  execAndUndo(sql: string, values: Values): Promise<void>;
}

/** A client of an embedded node, which may be in another process. Its calls reject with DqliteError. */
export interface EmbeddedClient extends Pick<Statements, 'query'> {
  transaction(work: (tx: Statements) => Promise<void>, mode: 'immediate' | 'lazy'): Promise<void>;
}

export function embeddedClientOf(db: Client): EmbeddedClient {
  const statementsOf = (target: Pick<Client, 'query' | 'exec' | 'transaction'>): Statements => ({
    query: async (sql, values = []) => (await target.query(sql, values, AS_ARRAYS)) as Value[][],
    exec: async (sql, values = []) => Number((await target.exec(sql, values)).lastInsertId),
    execAndUndo: async (sql, values) => {
      try {
        await target.transaction(nested => nested.exec(sql, values).then(() => Promise.reject(ROLLED_BACK)));
      } catch (error) {
        if (error !== ROLLED_BACK) throw error;
      }
    },
  });
  return {
    query: statementsOf(db).query,
    transaction: (work, mode) => db.transaction(tx => work(statementsOf(tx)), { mode }),
  };
}

const valuesOf = ({ id, parts, amount, payload }: Transaction): Values => [id, parts, amount, payload];

export interface EmbeddedSurroundings {
  sleep(ms: number): Promise<void>;
  count(what: string): void;
  trace(line: string): void;
  /** Called when a function that has written returns. */
  commitBegins?(): void;
}

/** What one transaction has learned. */
interface Progress {
  /** The newest position that any client had seen before the transaction asked for the lock. */
  floor: number;
  /** The number of transactions before it, according to its own reads. */
  before?: number;
  /** The first position that another connection found free while it held the lock. */
  missed?: number;
  write?: Transaction;
  place?: number;
}

export class EmbeddedWorker {
  isOver = false;
  readonly #name: string;
  readonly #db: EmbeddedClient;
  readonly #history: History;
  readonly #surroundings: EmbeddedSurroundings;
  readonly #random: SeededRandom;

  constructor(
    name: string,
    db: EmbeddedClient,
    history: History,
    surroundings: EmbeddedSurroundings,
    random: SeededRandom,
  ) {
    this.#name = name;
    this.#db = db;
    this.#history = history;
    this.#surroundings = surroundings;
    this.#random = random;
  }

  /** Rejects with `Violation`. A worker that `hurries` does not pause, so that its transactions queue for the lock. */
  async run(hurries = false): Promise<void> {
    const random = this.#random;
    while (!this.isOver) {
      await this.#transact(hurries);
      await this.#surroundings.sleep(hurries ? 0 : random.below(random.pick([5, 100, 400])));
    }
  }

  async #transact(hurries: boolean): Promise<void> {
    const history = this.#history;
    const { count, trace } = this.#surroundings;
    const progress: Progress = { floor: history.newest };
    const mode = this.#random.pick(['immediate', 'immediate', 'lazy'] as const);
    let hasRun = false;
    try {
      await this.#db.transaction(async tx => {
        this.#check(!hasRun, 'the function of a transaction ran twice');
        hasRun = true;
        await this.#work(tx, progress, mode === 'lazy', hurries);
        if (progress.write === undefined) return;
        progress.write.state = 'sent';
        this.#surroundings.commitBegins?.();
      }, mode);
    } catch (error) {
      return this.#failed(error, progress.write);
    }
    const { write, place, before, missed = Infinity } = progress;
    if (write === undefined || place === undefined) return;
    trace(`${this.#name} wrote ${write.id} at ${place}`);
    count('embedded commits');
    history.acknowledge(write, place);
    history.checkBesideHolder(place, missed);
    this.#check(before === undefined || place === before + 1, `read up to ${before}, and wrote at ${place}`);
  }

  async #work(tx: Statements, progress: Progress, isLazy: boolean, hurries: boolean): Promise<void> {
    const [history, random] = [this.#history, this.#random];
    const pause = async (): Promise<void> => {
      if (!hurries && random.chance(0.3))
        await this.#surroundings.sleep(random.below(random.chance(0.005) ? 1500 : random.pick([3, 30, 90])));
    };
    // A lazy transaction asks for the lock with its first statement.
    if (isLazy) {
      await pause();
      progress.floor = history.newest;
      await tx.query('SELECT max(value) FROM number');
    }
    if (random.chance(0.3)) progress.missed = await this.#readBeside();
    if (!hurries && random.chance(0.15)) await this.#readSlowly(tx, progress);
    for (let reads = random.below(4); reads > 0; reads--) {
      await pause();
      await this.#read(tx, progress);
    }
    if (random.chance(0.1)) return;
    if (random.chance(0.15)) await this.#writeAndUndo(tx);
    const write = (progress.write = history.begin(random, random.pick([30, 300, 3000])));
    // The transaction has no effect until its function returns.
    write.state = 'absent';
    const values = valuesOf(write);
    progress.place = random.chance(0.5)
      ? await tx.exec(INSERT, values)
      : Number((await tx.query(`${INSERT} RETURNING seq`, values))[0]![0]);
    await pause();
    if (random.chance(0.3)) await tx.exec('INSERT INTO ballast (bytes) VALUES (randomblob(?))', [random.below(9000)]);
    if (random.chance(0.2)) await tx.exec('DELETE FROM ballast WHERE id <= (SELECT max(id) - 10 FROM ballast)');
    if (random.chance(0.2)) await this.#move(tx, values);
    if (random.chance(0.3)) {
      const counted = Number((await tx.query(random.pick(COUNTS)))[0]![0]);
      this.#check(counted === progress.place, `wrote at ${progress.place}, and then counted ${counted}`);
    }
    if (random.chance(0.1)) throw ROLLED_BACK;
  }

  /** Reads on another connection. Returns the first position that it finds free, if any. */
  async #readBeside(): Promise<number> {
    const floor = this.#history.newest;
    const place = floor + 1;
    return this.#history.sawPlace(place, await this.#db.query(AT_PLACE, [place]), floor) ? Infinity : place;
  }

  async #read(tx: Statements, progress: Progress): Promise<void> {
    const [history, random, { floor }] = [this.#history, this.#random, progress];
    if (random.chance(0.4)) {
      const place = Math.max(1, history.newest + random.pick([0, 1, 1, 1, 2]));
      const isTaken = history.sawPlace(place, await tx.query(AT_PLACE, [place]), floor);
      const { before } = progress;
      this.#check(before === undefined || isTaken === place <= before, `read up to ${before}, but not at ${place}`);
      return;
    }
    const seen = random.chance(0.3)
      ? history.sawSummary(await tx.query(SUMMARY), floor)
      : history.sawCount(Number((await tx.query(random.pick(COUNTS)))[0]![0]), floor);
    this.#saw(seen, progress);
  }

  /** Takes less time than a holder may stay silent, so it does not learn of a lost lock. */
  async #readSlowly(tx: Statements, progress: Progress): Promise<void> {
    for (const sql of COUNTS) {
      this.#saw(this.#history.sawCount(Number((await tx.query(sql))[0]![0]), progress.floor), progress);
      await this.#surroundings.sleep(this.#random.below(30));
    }
  }

  #saw(seen: number, progress: Progress): void {
    progress.before ??= seen;
    this.#check(seen === progress.before, `a transaction read up to ${progress.before}, then up to ${seen}`);
  }

  async #writeAndUndo(tx: Statements): Promise<void> {
    const undone = this.#history.begin(this.#random, 300);
    undone.state = 'absent';
    await tx.execAndUndo(INSERT, valuesOf(undone));
  }

  /** Runs a statement that only the leader runs. `inserted` are the values of the transaction's row. */
  async #move(tx: Statements, inserted: Values): Promise<void> {
    const way = this.#random.below(3);
    if (way === 0) return void (await tx.query('PRAGMA user_version'));
    if (way === 1) return void (await tx.exec('UPDATE tally SET txns = txns + 1; UPDATE tally SET txns = txns - 1'));
    try {
      await tx.exec(INSERT, inserted);
    } catch (error) {
      if (error instanceof DqliteError && ((error.sqliteCode ?? 0) & 0xff) === SQLITE_CONSTRAINT) return;
      throw error;
    }
    this.#check(false, 'a transaction does not see its own row');
  }

  async #failed(error: unknown, write: Transaction | undefined): Promise<void> {
    if (!(error instanceof DqliteError)) throw error;
    const { code, sqliteCode = 0, message, committed } = error;
    this.#surroundings.trace(`${this.#name} failed: ${code} ${sqliteCode} ${message}`);
    const isBug =
      NEVER.includes(sqliteCode & 0xff) || sqliteCode === SQLITE_BUSY_SNAPSHOT || NEVER_CODES.includes(code);
    this.#check(!isBug && !STALE_BASE.test(message), `unexpected failure ${code} ${sqliteCode} ${message}`);
    if (write !== undefined && committed === 'unknown') this.#surroundings.count('embedded unknown outcomes');
    else if (write !== undefined) this.#history.refuse(write);
    if (error !== ROLLED_BACK) await this.#surroundings.sleep(1 + this.#random.below(20));
  }

  #check(isSo: boolean, what: string): void {
    if (!isSo) throw new Violation(`${this.#name}: ${what}`);
  }
}
