/**
 * Hands out rowids like a sequence, so that concurrent optimistic transactions do not choose the same one (design rules, "Rowid
 * sequences"). The sequences exist only in the leader's memory. A replay checks every reservation against the newest version.
 */

import type { PageStore } from '../../pages/index.ts';
import type { Sqlite, SqlStatement } from '../../sqlite/index.ts';
import { readNextRowid, RowidInsert } from '../rows/rowid-insert.ts';
import type { ReaderPool } from './readers.ts';
import type { WriteLock } from './write-lock.ts';

interface SequenceDatabase {
  readonly store: PageStore;
  readonly lock: WriteLock;
  readerPool(sqlite: Sqlite): ReaderPool;
}

/** Decides whether a replayed INSERT may keep its reserved ids, although they are below an existing row. */
export type GapPolicy = (insert: RowidInsert) => boolean;

interface Sequence {
  next: number;
  /** The open transactions that have reserved ids. */
  readonly holders: Set<object>;
  /** The newest version when a statement last inserted ids from this sequence under the write lock. */
  usedAtVersion: number;
}

export interface RowidReservation {
  readonly sequence: Sequence;
  readonly holder: object;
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

  constructor(database: SequenceDatabase) {
    this.#database = database;
  }

  /** Whether no table has a sequence, so that `choose` need not be called. */
  get isEmpty(): boolean {
    return this.#sequences.size === 0;
  }

  /** Reserves ids for an INSERT that is about to run on the private pages of `holder`, if it can take them. Throws SqlError. */
  reserve(statement: SqlStatement, holder: object): RowidReservation | undefined {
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
    if (!this.#advance(sequence, insert, natural)) return undefined;
    // Without concurrency, leave no gap.
    if (natural < sequence.next && seesAllUses && holders.size === (holders.has(holder) ? 1 : 0))
      sequence.next = natural;
    const first = sequence.next;
    sequence.next += insert.rowCount;
    holders.add(holder);
    return { sequence, holder, first, version, isNatural: first === natural };
  }

  #create(table: string): Sequence {
    const sequence = { next: 1, holders: new Set<object>(), usedAtVersion: 0 };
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
   * A `RowidChooser` for a statement that runs under the write lock on the main thread. An INSERT gets its reserved ids if it may
   * keep them, and otherwise ids above all rows and reservations.
   */
  choose(statement: SqlStatement, reservation?: RowidReservation, fillsGap?: GapPolicy): number | undefined {
    this.#catchUp();
    const sequence = this.#sequences.get(statement.insertedTables[0]!);
    const insert = sequence && RowidInsert.of(statement);
    const natural = insert?.nextRowid();
    if (sequence === undefined || insert === undefined || natural === undefined) return undefined;
    this.recordUse({ sequence });
    const isReserved = reservation?.sequence === sequence && sequence.holders.has(reservation.holder);
    const kept = isReserved ? this.#keep(reservation, insert, natural, fillsGap!) : undefined;
    const first = kept ?? this.#takeNext(sequence, insert, natural);
    return first === natural ? undefined : first;
  }

  #keep(reservation: RowidReservation, insert: RowidInsert, natural: number, fillsGap: GapPolicy): number | undefined {
    const { first } = reservation;
    if (first >= natural || (insert.isFree(first) && fillsGap(insert))) return first;
    // Give up the transaction's other ids too, so that its rows keep their order.
    this.release(reservation);
    return undefined;
  }

  #takeNext(sequence: Sequence, insert: RowidInsert, natural: number): number | undefined {
    if (!this.#advance(sequence, insert, natural)) return undefined;
    const first = sequence.holders.size === 0 ? natural : sequence.next;
    sequence.next = Math.max(sequence.next, first + insert.rowCount);
    return first;
  }

  /** Records that the lock's owner inserts ids from a sequence. */
  recordUse({ sequence }: Pick<RowidReservation, 'sequence'>): void {
    sequence.usedAtVersion = this.#database.store.newest;
  }

  #catchUp(): void {
    const { store } = this.#database;
    const cookie = store.schemaGenerationAt(store.newest) * 2 ** 32 + store.schemaCookieAt(store.newest);
    if (cookie !== this.#schemaCookie) this.#sequences.clear();
    this.#schemaCookie = cookie;
  }
}
