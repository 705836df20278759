/** A client that runs random operations until it is stopped, and records the responses in the history. */

import type { Net } from '../../src/base/host/types.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import {
  SQLITE_ABORT_ROLLBACK,
  SQLITE_BUSY,
  SQLITE_BUSY_SNAPSHOT,
  SQLITE_FULL,
  SQLITE_INTERRUPT,
  SQLITE_IOERR,
  SQLITE_IOERR_LEADERSHIP_LOST,
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_IOERR_READ,
  SQLITE_NOTFOUND,
} from '../../src/base/lib/sqlite-codes.ts';
import { AT_PLACE, INSERT, INSERT_NEXT, SUMMARY, Violation, type History, type Transaction } from './history.ts';
import type { SharedSockets } from './shared-sockets.ts';
import { SimulatedClient } from './simulated-client.ts';

/** FAILURE codes that any client may get: another client is writing or has written, or the transaction took too long. */
const BUSY: readonly number[] = [SQLITE_BUSY, SQLITE_BUSY_SNAPSHOT];
/** The outcome of the write is unknown: a disk error, or lost leadership. */
const DOUBTFUL: readonly number[] = [SQLITE_IOERR, SQLITE_IOERR_LEADERSHIP_LOST];
/** An injected fault has hit one of SQLite's temporary files. The extended code depends on the operation. */
const TEMPORARY_FILE_FAULT = /^a temporary file could not be used: .*simulated/;
/** Errors after a loss of leadership: for the pending request, the next request, and anything that the connection had opened. */
const LEADERSHIP: readonly number[] = [SQLITE_IOERR_NOT_LEADER, SQLITE_IOERR_LEADERSHIP_LOST, SQLITE_NOTFOUND];
const CONNECTION_CODES: readonly string[] = ['CONNECTION', 'CLOSED'];

/** Whether the connection is unusable. A stopping node rejects the next request with this message. */
const isOver = ({ code, message }: DqliteError): boolean =>
  CONNECTION_CODES.includes(code) || message === 'this node is shutting down';

/** Waits for all calls, and then throws the first error. A violation takes precedence. */
async function allEnded(calls: readonly Promise<unknown>[]): Promise<void> {
  const failed = (await Promise.allSettled(calls)).filter(call => call.status === 'rejected');
  for (const { reason } of failed) if (!(reason instanceof DqliteError)) throw reason;
  if (failed.length > 0) throw failed[0]!.reason;
}

/** What a worker needs from the simulation. */
export interface Surroundings {
  /** All servers; one of them leads. */
  readonly addresses: readonly string[];
  readonly net: Net;
  /** If set, the worker's connections are channels. */
  readonly sockets?: SharedSockets | undefined;
  sleep(ms: number): Promise<void>;
  /** Fails if the work exceeds the response deadline. */
  answered<Result>(work: Promise<Result>, what: string): Promise<Result>;
  /** Whether a failure can be caused by a disk fault, a stopping node, a leader change, or a hung runner. */
  explains(what: 'full' | 'error' | 'closing' | 'failover' | 'hanging'): boolean;
  trace(line: string): void;
  /** Writes move to other threads. A transaction does so only if it is one script, so the worker sends more of those. */
  readonly movesWrites?: boolean;
  /** No server is an earlier version, so reads see what a lock holder sees. */
  readonly hasLockBarrier?: boolean;
}

export class Worker {
  readonly name: string;
  readonly #history: History;
  readonly #surroundings: Surroundings;
  readonly #random: SeededRandom;
  readonly #maxPayload: number;
  #client: SimulatedClient | undefined = undefined;
  /** The server of `#client`. */
  #address = '';
  #stopping = false;
  /** Failed requests by code. */
  readonly codes: Map<number, number> = new Map();

  constructor(name: string, history: History, surroundings: Surroundings, random: SeededRandom) {
    this.name = name;
    this.#history = history;
    this.#surroundings = surroundings;
    this.#random = random;
    this.#maxPayload = random.pick([30, 300, 3000]);
  }

  /** Resolves when stopped, and rejects on a violation. With `onlyQueues`, it sends only locked transactions. */
  async run(onlyQueues = false): Promise<void> {
    const random = this.#random;
    const operations: ((client: SimulatedClient) => Promise<unknown>)[] = [
      this.#write,
      this.#write,
      this.#transact,
      this.#transact,
      this.#transactConcurrently,
      this.#upgrade,
      this.#script,
    ];
    operations.push(this.#pipeline, this.#read, this.#read, this.#readAll, this.#readTwice);
    if (this.#surroundings.movesWrites === true) operations.push(...Array.from({ length: 6 }, () => this.#script));
    if (this.#surroundings.hasLockBarrier === true) operations.push(this.#queueUp);
    while (!this.#stopping) {
      try {
        this.#client ??= await this.#connect();
        await (onlyQueues ? this.#queueUp : random.pick(operations)).call(this, this.#client);
      } catch (error) {
        await this.#failed(error);
      }
      await this.#surroundings.sleep(random.below(random.pick([2, 20])));
    }
    this.#client?.close();
  }

  stop(): void {
    this.#stopping = true;
  }

  /** Drops the connection, even in the middle of an operation. */
  leave(): void {
    this.#client?.close();
  }

  #connect(): Promise<SimulatedClient> {
    const { addresses } = this.#surroundings;
    this.#address = addresses.length === 1 ? addresses[0]! : this.#random.pick(addresses);
    return this.#open(this.#address);
  }

  #open(address: string): Promise<SimulatedClient> {
    const { net, sockets } = this.#surroundings;
    const { name } = this.#history;
    const opened = sockets?.connect(address).then(channel => SimulatedClient.over(channel, name));
    return this.#answer(opened ?? SimulatedClient.open(net, address, name), 'OPEN');
  }

  #answer<Result>(work: Promise<Result>, what: string): Promise<Result> {
    return this.#surroundings.answered(work, `${this.name}: ${what}`);
  }

  /** Handles expected errors, and throws all others. */
  async #failed(error: unknown): Promise<void> {
    if (!(error instanceof DqliteError)) throw error;
    const { sqliteCode, code, message } = error;
    this.#surroundings.trace(`${this.name} failed: ${code} ${sqliteCode ?? ''} ${message}`);
    if (isOver(error)) {
      this.#client?.close();
      this.#client = undefined;
      await this.#surroundings.sleep(1 + this.#random.below(20));
      return;
    }
    if (sqliteCode === undefined) throw error;
    this.codes.set(sqliteCode, (this.codes.get(sqliteCode) ?? 0) + 1);
    const full = this.#surroundings.explains('full');
    const broken = this.#surroundings.explains('error');
    const closing = this.#surroundings.explains('closing');
    const failover = this.#surroundings.explains('failover');
    const expected =
      BUSY.includes(sqliteCode) ||
      sqliteCode === SQLITE_ABORT_ROLLBACK ||
      (sqliteCode === SQLITE_FULL && full) ||
      (sqliteCode === SQLITE_FULL && broken && error.message.includes('they cannot be written to disk')) ||
      (DOUBTFUL.includes(sqliteCode) && (broken || full)) ||
      (sqliteCode === SQLITE_IOERR_READ && broken) ||
      ((sqliteCode & 0xff) === SQLITE_IOERR && broken && TEMPORARY_FILE_FAULT.test(message)) ||
      (sqliteCode === SQLITE_IOERR_NOT_LEADER && (broken || closing)) ||
      (sqliteCode === SQLITE_INTERRUPT && this.#surroundings.explains('hanging')) ||
      (LEADERSHIP.includes(sqliteCode) && failover);
    if (!expected) throw new Violation(`${this.name}: unexpected failure ${sqliteCode} ${message}`);
    if (this.#client === undefined) {
      await this.#surroundings.sleep(this.#random.below(30));
      return;
    }
    if (LEADERSHIP.includes(sqliteCode) && failover && this.#random.chance(0.8)) {
      this.#client.close();
      this.#client = undefined;
      return;
    }
    try {
      await this.#answer(this.#client.exec('ROLLBACK'), 'ROLLBACK');
    } catch (failure) {
      // 1: the transaction has ended already, or there was none.
      if (!(failure instanceof DqliteError)) throw failure;
      // The response can wait for the commit of other clients' writes, and then shares their error.
      const known = [1, SQLITE_FULL, SQLITE_IOERR, ...(failover ? LEADERSHIP : [])];
      if (!isOver(failure) && !known.includes(failure.sqliteCode ?? 1)) throw failure;
      if (failure.sqliteCode !== 1) await this.#failed(failure);
    }
  }

  /** Records the response to the request that decides a transaction's outcome. */
  async #settle(transaction: Transaction, decision: Promise<number>, what: string): Promise<void> {
    const { trace } = this.#surroundings;
    let place: number;
    try {
      place = await this.#answer(decision, what);
    } catch (error) {
      const code = error instanceof DqliteError ? error.sqliteCode : undefined;
      // Some statements of a script may have run before this node lost leadership.
      const isRefused = code === SQLITE_IOERR_NOT_LEADER ? what !== 'script' : !DOUBTFUL.includes((code ?? 10) & 0xff);
      if (isRefused || code === SQLITE_IOERR_READ) this.#history.refuse(transaction);
      throw error;
    }
    trace(`${this.name} wrote ${transaction.id} at ${place}`);
    this.#history.acknowledge(transaction, place);
  }

  #begin(): Transaction {
    const transaction = this.#history.begin(this.#random, this.#maxPayload);
    this.#surroundings.trace(`${this.name} sends ${transaction.id}`);
    return transaction;
  }

  /** Sends one statement in one of several ways. */
  async #write(client: SimulatedClient): Promise<void> {
    const transaction = this.#begin();
    const values = this.#history.values(transaction);
    const way = this.#random.below(3);
    if (way === 0) await this.#settle(transaction, client.exec(INSERT, ...values), 'EXEC_SQL');
    else if (way === 1) await this.#settle(transaction, client.execPrepared(INSERT, ...values), 'EXEC');
    else {
      const rows = client.query(`${INSERT} RETURNING seq`, ...values);
      await this.#settle(
        transaction,
        rows.then(([row]) => Number(row![0])),
        'RETURNING',
      );
    }
  }

  /** Runs a transaction statement by statement, and ends it in one of three ways, sometimes too late. */
  async #transact(client: SimulatedClient): Promise<void> {
    // Under the lock, all reads see the state as of BEGIN or later.
    const floor = this.#history.newest;
    await this.#answer(client.exec('BEGIN IMMEDIATE'), 'BEGIN');
    for (let reads = this.#random.below(3); reads > 0; reads--) await this.#read(client, floor);
    await this.#complete(client);
  }

  /** Several short transactions ask for the lock at once, so that each gets it before the previous ones are committed. */
  async #queueUp(reader: SimulatedClient): Promise<void> {
    const turns = Array.from({ length: 2 + this.#random.below(6) }, async () => {
      const client = await this.#open(this.#address);
      await this.#takeTurn(client, reader).finally(() => client.close());
    });
    await allEnded(turns);
  }

  async #takeTurn(client: SimulatedClient, reader: SimulatedClient): Promise<void> {
    const random = this.#random;
    const history = this.#history;
    const floor = history.newest;
    await this.#answer(client.exec('BEGIN IMMEDIATE'), 'BEGIN');
    if (random.chance(0.7)) await this.#readPlace(client, floor);
    const missed = random.chance(0.2) ? await this.#readPlace(reader, history.newest) : Infinity;
    const transaction = this.#begin();
    transaction.state = 'absent';
    const place = await this.#answer(client.exec(INSERT, ...history.values(transaction)), 'INSERT');
    transaction.state = 'sent';
    await this.#settle(
      transaction,
      client.exec('COMMIT').then(() => place),
      'COMMIT',
    );
    history.checkBesideHolder(place, missed);
  }

  /** Reads a position that may be uncommitted. Returns it if it is not taken, and otherwise Infinity. */
  async #readPlace(client: SimulatedClient, floor: number): Promise<number> {
    const place = Math.max(1, this.#history.newest + this.#random.pick([0, 1, 1, 1, 2, 3]));
    const rows = await this.#answer(client.query(AT_PLACE, place), 'read a place');
    return this.#history.sawPlace(place, rows, floor) ? Infinity : place;
  }

  /** A read transaction that becomes a write transaction. */
  async #upgrade(client: SimulatedClient): Promise<void> {
    await this.#answer(client.exec('BEGIN'), 'BEGIN');
    await this.#read(client);
    await this.#pause();
    await this.#complete(client);
  }

  /** An optimistic transaction. Its reads count only if it commits, and then as if they had happened at commit time. */
  async #transactConcurrently(client: SimulatedClient): Promise<void> {
    const floor = this.#history.newest;
    await this.#answer(client.exec('BEGIN CONCURRENT'), 'BEGIN');
    const summary = await this.#answer(client.query(SUMMARY), 'read');
    if (this.#random.chance(0.5)) await this.#pause();
    const transaction = this.#begin();
    transaction.state = 'absent';
    const place = await this.#answer(client.exec(INSERT_NEXT, ...this.#history.values(transaction)), 'INSERT');
    transaction.state = 'sent';
    await this.#settle(
      transaction,
      client.exec('COMMIT').then(() => place),
      'COMMIT',
    );
    const before = this.#history.sawSummary(summary, floor);
    if (before !== place - 1) throw new Violation(`${this.name}: ${place} was written after ${before} was read`);
  }

  /** The part of a transaction that writes. */
  async #complete(client: SimulatedClient): Promise<void> {
    const random = this.#random;
    const transaction = this.#begin();
    // The transaction has no effect until COMMIT is sent.
    transaction.state = 'absent';
    const place = await this.#answer(client.exec(INSERT, ...this.#history.values(transaction)), 'INSERT');
    if (random.chance(0.3)) await this.#pause();
    if (random.chance(0.4)) {
      await this.#answer(
        client.exec('INSERT INTO ballast (bytes) VALUES (randomblob(?))', random.below(9000)),
        'ballast',
      );
    }
    if (random.chance(0.2)) {
      await this.#answer(client.exec('DELETE FROM ballast WHERE id <= (SELECT max(id) - 10 FROM ballast)'), 'ballast');
    }
    if (random.chance(0.2)) {
      this.#history.refuse(transaction);
      await this.#answer(client.exec('ROLLBACK'), 'ROLLBACK');
      return;
    }
    transaction.state = 'sent';
    await this.#settle(
      transaction,
      client.exec('COMMIT').then(() => place),
      'COMMIT',
    );
  }

  async #script(client: SimulatedClient): Promise<void> {
    const transaction = this.#begin();
    const begin = this.#random.pick(['BEGIN', 'BEGIN IMMEDIATE']);
    const script = `${begin}; UPDATE ballast SET bytes = randomblob(length(bytes)) WHERE id % 3 = 0; ${INSERT}; COMMIT`;
    await this.#settle(transaction, client.exec(script, ...this.#history.values(transaction)), 'script');
  }

  /** Several writes at once. */
  async #pipeline(client: SimulatedClient): Promise<void> {
    const answers = Array.from({ length: 2 + this.#random.below(6) }, () => {
      const transaction = this.#begin();
      return this.#settle(transaction, client.exec(INSERT, ...this.#history.values(transaction)), 'pipelined');
    });
    await allEnded(answers);
  }

  async #read(client: SimulatedClient, floor = this.#history.newest): Promise<number> {
    const place = this.#history.sawSummary(await this.#answer(client.query(SUMMARY), 'read'), floor);
    this.#surroundings.trace(`${this.name} read ${place}`);
    return place;
  }

  async #readAll(client: SimulatedClient): Promise<void> {
    const floor = this.#history.newest;
    const rows = await this.#answer(client.query('SELECT seq, id, payload FROM txn ORDER BY seq'), 'read all');
    this.#history.sawTransactions(rows, floor);
    this.#surroundings.trace(`${this.name} read all ${rows.length}`);
  }

  /** A transaction sees one state. */
  async #readTwice(client: SimulatedClient): Promise<void> {
    await this.#answer(client.exec('BEGIN'), 'BEGIN');
    const place = await this.#read(client);
    await this.#pause();
    const again = Number((await this.#answer(client.query('SELECT count(*) FROM txn'), 'read again'))[0]![0]);
    if (again !== place) throw new Violation(`${this.name}: a transaction read up to ${place}, then up to ${again}`);
    await this.#answer(client.exec('COMMIT'), 'COMMIT');
  }

  /** Sometimes longer than the node's timeout. */
  #pause(): Promise<void> {
    return this.#surroundings.sleep(this.#random.below(this.#random.pick([3, 30, 30, 800])));
  }
}
