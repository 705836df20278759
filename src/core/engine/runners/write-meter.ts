/** The progress of a long write. It is kept in shared memory, because a busy runner cannot send messages. */

import { PAGE_SIZE } from '../../pages/index.ts';
import { IO_COUNTER_SLOT } from '../../sqlite/index.ts';
import { statementName } from '../text/sql-text.ts';

export interface WriteReport {
  /** The kind of the current statement, such as `CREATE INDEX`. A transaction has several. */
  readonly statement: string;
  /** The bytes that the statement, or its whole transaction, has read, written and put in temporary files so far. */
  readonly readBytes: number;
  readonly writtenBytes: number;
  readonly temporaryBytes: number;
  /** An estimate from 0 to 1. Only for VACUUM, because the total work of other statements is unknown. */
  readonly fraction: number | undefined;
}

/** The index of the progress counter that holds the current statement's offset in the SQL. It follows the I/O counters. */
const OFFSET_SLOT = IO_COUNTER_SLOT.size;
/** The index of the counter that the runner sets if the current step is a query. The node clears it before each step. */
const QUERYING_SLOT = OFFSET_SLOT + 1;

export function newProgressCounters(offset: number): Uint32Array {
  const meter = new Uint32Array(new SharedArrayBuffer(4 * (QUERYING_SLOT + 1)));
  reportStatementOffset(meter, offset);
  return meter;
}

export function reportStatementOffset(meter: Uint32Array, offset: number): void {
  Atomics.store(meter, OFFSET_SLOT, offset);
}

export function setQuerying(meter: Uint32Array, isOn: boolean): void {
  Atomics.store(meter, QUERYING_SLOT, Number(isOn));
}

export const isQuerying = (meter: Uint32Array): boolean => Atomics.load(meter, QUERYING_SLOT) === 1;

/** Returns the progress of a write. `usedPages` is the size of the database without its free pages. */
export function decodeWriteProgress(meter: Uint32Array, sql: Uint8Array, usedPages: number): WriteReport {
  const bytes = (slot: number): number => 1024 * Atomics.load(meter, slot);
  const statement = statementName(sql, Atomics.load(meter, OFFSET_SLOT));
  const [readBytes, writtenBytes] = [bytes(IO_COUNTER_SLOT.read), bytes(IO_COUNTER_SLOT.written)];
  // VACUUM reads every used page into a temporary copy, and then writes that copy back.
  const share = (done: number): number => Math.min(1, done / (Math.max(1, usedPages) * PAGE_SIZE));
  const fraction = statement === 'VACUUM' ? (share(readBytes) + share(writtenBytes)) / 2 : undefined;
  return { statement, readBytes, writtenBytes, temporaryBytes: bytes(IO_COUNTER_SLOT.temporary), fraction };
}
