/**
 * Hands out rowids like a sequence, so that concurrent optimistic transactions do not choose the same one (design rules, "Rowid
 * sequences"). The sequences exist only in the leader's memory. A replay checks every reservation against the newest version.
 */

import type { PageStore } from '../../pages/index.ts';
import { COUNTER_TABLE, type Sqlite, type SqlStatement } from '../../sqlite/index.ts';
import { readNextRowid, RowidInsert } from '../rows/rowid-insert.ts';
import type { ReaderPool } from './readers.ts';
import type { WriteLock } from './write-lock.ts';

interface SequenceDatabase {
  readonly store: PageStore;
  readonly lock: WriteLock;
  readerPool(sqlite: Sqlite): ReaderPool;
}

export interface RowidHolder {
  /** Whether the transaction could notice, without a conflict, that its new rows are not the table's last ones. */
  dependsOnOrderOf(table: string): boolean;
}

interface Sequence {
  next: number;
  /** The open transactions that have reserved ids. */
  readonly holders: Set<RowidHolder>;
  /** The newest version when a statement last inserted ids from this sequence under the write lock. */
  usedAtVersion: number;
  /** All rows inserted after this version got distinct ids from this sequence. */
  exclusiveSince: number;
}

export interface RowidReservation {
  readonly sequence: Sequence;
  readonly holder: RowidHolder;
  readonly first: number;
  /** The committed version that the transaction reads, in which the ids are above all that were ever used. */
  readonly version: number;
  /** Whether SQLite would choose the same ids in the transaction's first run. */
  readonly isNatural: boolean;
}

export class RowidSequences {
  readonly #database: SequenceDatabase;
  /** By table name. Only a reservation adds a table. */
  readonly #sequences = new Map<string, Sequence>();
  /** The schema that the sequences belong to, as in `MainFile.schemaCookie`. */
  #schemaCookie = -1;
  /** The newest version that the sequences take into account. */
  #knownVersion = 0;

  constructor(database: SequenceDatabase) {
    this.#database = database;
  }

  /** Whether no table has a sequence, so that `choose` need not be called. */
  get isEmpty(): boolean {
    return this.#sequences.size === 0;
  }

  /** Reserves ids for an INSERT that is about to run on the private pages of `holder`, if it can take them. Throws SqlError. */
  reserve(statement: SqlStatement, holder: RowidHolder): RowidReservation | undefined {
    const insert = RowidInsert.of(statement);
    const natural = insert?.nextRowid();
    if (insert === undefined || natural === undefined) return undefined;
    const { store, lock } = this.#database;
    const { version, schemaCookie } = statement.connection.file;
    this.#catchUp();
    if (schemaCookie !== this.#schemaCookie) return undefined;
    const sequence = this.#sequences.get(insert.table.name) ?? this.#create(insert.table.name);
    const { holders } = sequence;
    const seesAllUses = version > sequence.usedAtVersion || (version === store.newest && lock.owner === undefined);
    if (natural < sequence.next && seesAllUses && holders.size === (holders.has(holder) ? 1 : 0)) {
      // Without concurrency, leave no gap.
      sequence.next = natural;
      sequence.exclusiveSince = Math.max(sequence.exclusiveSince, version);
    }
    if (!this.#advance(sequence, insert, natural)) return undefined;
    const first = sequence.next;
    sequence.next += insert.rowCount;
    holders.add(holder);
    return { sequence, holder, first, version, isNatural: first === natural };
  }

  #create(table: string): Sequence {
    const { store, lock } = this.#database;
    // The lock's owner may already have inserted rows.
    const exclusiveSince = store.newest + (lock.owner === undefined ? 0 : 1);
    const sequence = { next: 1, holders: new Set<RowidHolder>(), usedAtVersion: 0, exclusiveSince };
    this.#sequences.set(table, sequence);
    return sequence;
  }

  /**
   * Advances a sequence to at least `natural`. Returns false if only uncommitted rows justify that, because one explicit id in a
   * transaction that rolls back must not make all later ids jump.
   */
  #advance(sequence: Sequence, { statement, nextRowidSql }: RowidInsert, natural: number): boolean {
    if (natural <= sequence.next) return true;
    const compiled = this.#database.readerPool(statement.connection.sqlite).compile(nextRowidSql);
    if (compiled.kind !== 'read') return false;
    const { read } = compiled;
    let committed: number | undefined;
    try {
      committed = readNextRowid(read.statement);
    } finally {
      read.reader.finish(read, committed === undefined);
    }
    sequence.next = Math.max(sequence.next, committed ?? 0);
    return natural <= sequence.next;
  }

  release({ sequence, holder }: RowidReservation): void {
    sequence.holders.delete(holder);
  }

  /**
   * A `RowidChooser` for every statement that runs under the write lock on the main thread. With `usesSequence`, an INSERT gets
   * its reserved ids if they are still unused, and otherwise ids above all rows and reservations.
   */
  choose(statement: SqlStatement, usesSequence: boolean, reservation?: RowidReservation): number | undefined {
    this.#catchUp();
    const { insertedTables } = statement;
    const sequence = usesSequence ? this.#sequences.get(insertedTables[0]!) : undefined;
    const insert = sequence && RowidInsert.of(statement);
    const natural = insert?.nextRowid();
    const first = natural === undefined ? undefined : this.#take(sequence!, insert!, natural, reservation);
    this.recordInserts(insertedTables, first !== undefined);
    return first === natural ? undefined : first;
  }

  #take(sequence: Sequence, insert: RowidInsert, natural: number, reservation?: RowidReservation): number | undefined {
    if (reservation?.sequence === sequence && sequence.holders.has(reservation.holder)) {
      const { first, version, holder } = reservation;
      // A free id below the AUTOINCREMENT counter may belong to a deleted row.
      const mayBeDeleted = insert.table.isAutoincrement && sequence.exclusiveSince > version;
      const mayFillGap = !mayBeDeleted && !holder.dependsOnOrderOf(insert.table.name);
      if (first >= natural || (mayFillGap && insert.isFree(first))) return first;
      // Give up the transaction's other ids too, so that its rows keep their order.
      this.release(reservation);
    }
    if (!this.#advance(sequence, insert, natural)) return undefined;
    const first = sequence.holders.size === 0 ? natural : sequence.next;
    sequence.next = Math.max(sequence.next, first + insert.rowCount);
    return first;
  }

  /** Records that the lock's owner inserts into these tables. With `usesSequence`, the first of them gets ids from its sequence. */
  recordInserts(tables: readonly string[], usesSequence: boolean): void {
    const { newest } = this.#database.store;
    // A new counter can claim ids of any table.
    if (tables.includes(COUNTER_TABLE)) this.#voidProofsBefore(newest + 1);
    for (const [i, table] of tables.entries()) {
      const sequence = this.#sequences.get(table);
      if (sequence === undefined) continue;
      if (usesSequence && i === 0) sequence.usedAtVersion = newest;
      else sequence.exclusiveSince = newest + 1;
    }
  }

  /** Declares that all inserts between `base` and the newest version were recorded. Any other version may have inserted anything. */
  versionRecorded(base: number): void {
    this.#skipTo(base);
    this.#knownVersion = this.#database.store.newest;
  }

  #catchUp(): void {
    const { store } = this.#database;
    const cookie = store.schemaGenerationAt(store.newest) * 2 ** 32 + store.schemaCookieAt(store.newest);
    if (cookie !== this.#schemaCookie) this.#sequences.clear();
    this.#schemaCookie = cookie;
    this.#skipTo(store.newest);
  }

  #skipTo(version: number): void {
    if (version === this.#knownVersion) return;
    this.#knownVersion = version;
    this.#voidProofsBefore(version);
  }

  #voidProofsBefore(version: number): void {
    for (const sequence of this.#sequences.values())
      sequence.exclusiveSince = Math.max(sequence.exclusiveSince, version);
  }
}
