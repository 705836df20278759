/**
 * Random work for an application with the synchronous driver, checked against the history. The simulator and the chaos run
 * both use it.
 */

import type { SeededRandom } from '../../src/base/lib/random.ts';
import type { SyncAnswer, SyncOrder, SyncStatement } from '../support/sync/client.ts';
import { SUMMARY, Violation, type History, type Transaction } from './history.ts';
import type { Value } from './simulated-client.ts';

export interface SyncApplication {
  /** Changes when another process replaces the application. */
  readonly life: number;
  /** Resolves with undefined if the application is not running, or exits before it responds. */
  execute(order: SyncOrder): Promise<SyncAnswer | undefined>;
}

export interface SyncSurroundings {
  /** Waits between two operations. */
  pause(random: SeededRandom): Promise<void>;
  /** Whether a fault of this run can cause an error with this code. */
  explains(code: string): boolean;
  count(what: string): void;
  trace(line: string): void;
}

const INSERT = 'INSERT INTO txn (id, parts, amount, payload) VALUES (?, ?, ?, unhex(?))';
/** Applications retry after these, so they must mean that nothing was committed. */
const RETRYABLE = ['SQLITE_BUSY', 'SQLITE_ABORT_ROLLBACK'];
/** The only reasons for an unknown outcome. */
const UNKNOWN = /no leader has responded since|has no record of whether the write committed/;

const hexOf = ({ payload }: Transaction): string => Buffer.from(payload).toString('hex');
const placeOf = (result: unknown): number => Number((result as { lastInsertRowid: number | bigint }).lastInsertRowid);

export class SyncWorker {
  isOver = false;
  readonly #name: string;
  readonly #application: SyncApplication;
  readonly #history: History;
  readonly #surroundings: SyncSurroundings;
  readonly #random: SeededRandom;
  /** What reads on the local replica must see, because this process has written it. */
  #written = { life: 0, place: 0 };

  constructor(
    name: string,
    application: SyncApplication,
    history: History,
    surroundings: SyncSurroundings,
    random: SeededRandom,
  ) {
    this.#name = name;
    this.#application = application;
    this.#history = history;
    this.#surroundings = surroundings;
    this.#random = random;
  }

  /** Rejects with `Violation`. */
  async run(): Promise<void> {
    const operations = [this.#transact, this.#transact, this.#transact, this.#insert, this.#insertReturning];
    operations.push(this.#script, this.#readInTransaction, this.#readAtLeader);
    while (!this.isOver) {
      await this.#random.pick(operations).call(this);
      if (this.#random.chance(0.5)) await this.#readLocally();
      await this.#surroundings.pause(this.#random);
      // Read after the pause, when the replica is most likely to have missed the writes of others.
      if (this.#random.chance(0.5)) await this.#readConfirmed();
    }
  }

  /** Resolves with the results, or with undefined after an expected error. `writes`: the transactions that `order` commits. */
  async #execute(order: SyncOrder, ...writes: Transaction[]): Promise<readonly unknown[] | undefined> {
    const { trace, count, explains } = this.#surroundings;
    const what = writes.length === 0 ? 'a read' : writes.map(({ id }) => id).join(' and ');
    trace(`${this.#name} sends ${what}`);
    const answer = await this.#application.execute(order);
    if (answer?.error === undefined) return answer?.results;
    const { code, message, committed } = answer.error;
    trace(`${this.#name} failed at ${what}: ${code} ${message}`);
    const isUnknown = code === 'DQLITE_OUTCOME_UNKNOWN';
    const reason = UNKNOWN.exec(message)?.[0];
    count(`sync failure ${code}${reason === undefined ? '' : `: ${reason}`}`);
    // A script may have committed its first statements.
    const isScript = writes.length > 1;
    const isExpected = isUnknown ? reason !== undefined || isScript : RETRYABLE.includes(code) || explains(code);
    if (!isExpected) throw new Violation(`${this.#name}: unexpected failure ${code} ${message}`);
    if (committed === false || (RETRYABLE.includes(code) && !isScript)) {
      for (const write of writes) this.#history.refuse(write);
    }
    return undefined;
  }

  #begin(): [Transaction, SyncStatement] {
    const write = this.#history.begin(this.#random, this.#random.pick([30, 3000]));
    return [write, [INSERT, write.id, write.parts, write.amount, hexOf(write)]];
  }

  #acknowledge(write: Transaction, place: number, how: string): void {
    this.#surroundings.trace(`${this.#name} wrote ${write.id} at ${place}`);
    this.#surroundings.count(how);
    this.#history.acknowledge(write, place);
    this.#written = { life: this.#application.life, place };
  }

  async #transact(): Promise<void> {
    const random = this.#random;
    const [write, insert] = this.#begin();
    const statements: SyncStatement[] = [[SUMMARY], insert];
    if (random.chance(0.3)) statements.push(['INSERT INTO ballast (bytes) VALUES (zeroblob(?))', random.below(9000)]);
    if (random.chance(0.2)) statements.push(['DELETE FROM ballast WHERE id <= (SELECT max(id) - 10 FROM ballast)']);
    const pauseMs = random.below(random.pick([1, 1, 30, 30, 1500]));
    const results = await this.#execute({ statements, isTransaction: true, pauseMs }, write);
    if (results === undefined) return;
    const place = placeOf(results[1]);
    this.#acknowledge(write, place, 'sync transactions');
    const before = this.#history.sawSummary(results[0] as Value[][], write.floor);
    if (before !== place - 1) throw new Violation(`${this.#name}: ${place} was written after ${before} was read`);
  }

  async #insert(): Promise<void> {
    const [write, insert] = this.#begin();
    const results = await this.#execute({ statements: [insert] }, write);
    if (results !== undefined) this.#acknowledge(write, placeOf(results[0]), 'sync statements');
  }

  async #insertReturning(): Promise<void> {
    const [write, [sql, ...values]] = this.#begin();
    const results = await this.#execute({ statements: [[`${sql} RETURNING seq`, ...values]] }, write);
    if (results !== undefined) this.#acknowledge(write, Number((results[0] as Value[][])[0]![0]), 'sync statements');
  }

  /** Each statement commits by itself. One that ran twice would violate a UNIQUE constraint. */
  async #script(): Promise<void> {
    const writes = Array.from({ length: 2 + this.#random.below(3) }, () => this.#begin()[0]);
    const inserts = writes.map(
      write =>
        `INSERT INTO txn (id, parts, amount, payload) VALUES (${write.id}, ${write.parts}, ${write.amount}, x'${hexOf(write)}')`,
    );
    const script = inserts.join('; /* é */ ');
    if ((await this.#execute({ statements: [[script]], isScript: true }, ...writes)) === undefined) return;
    this.#surroundings.count('sync scripts');
    for (const write of writes) this.#history.acknowledgeWithoutPlace(write);
    this.#written = { life: this.#application.life, place: writes[0]!.floor + writes.length };
  }

  #readInTransaction(): Promise<void> {
    return this.#read({ isTransaction: true }, this.#history.newest);
  }

  #readAtLeader(): Promise<void> {
    return this.#read({ reads: 'leader' }, this.#history.newest);
  }

  #readConfirmed(): Promise<void> {
    return this.#read({}, this.#history.newest);
  }

  #readLocally(): Promise<void> {
    const { life, place } = this.#written;
    return this.#read({ reads: 'local' }, life === this.#application.life ? place : 0);
  }

  async #read(how: Omit<SyncOrder, 'statements'>, floor: number): Promise<void> {
    const results = await this.#execute({ ...how, statements: [[SUMMARY]] });
    if (results === undefined) return;
    this.#history.sawSummary(results[0] as Value[][], floor);
    this.#surroundings.count('sync reads');
  }
}
