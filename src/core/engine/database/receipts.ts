/**
 * Receipts let a client find out whether a request was committed after its response was lost (design rules, "Receipts").
 * They travel in the log entry that has the request's changes, and every node keeps the latest one of each writer.
 */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { Queue } from '../../../base/lib/queue.ts';
import { SQLITE_TOOBIG } from '../../../base/lib/sqlite-codes.ts';
import { writeFailure, writeResult } from '../../../protocol/wire/index.ts';
import type { LoggedReceipt } from '../../disk-format/index.ts';
import type { ClientCounters, SqlError } from '../../sqlite/index.ts';

/** The limit for the rows of RETURNING in one receipt. */
const MAX_ROW_BYTES = 2 ** 20;
/** The limit for all receipts that a node keeps. */
const MAX_TOTAL_BYTES = 16 * 2 ** 20;
/** The approximate memory use of a stored receipt, excluding its response. */
const OVERHEAD_BYTES = 400;
const ROWS_LOST_MESSAGE =
  'the statement was committed, but its response was lost, and a result larger than 1 MiB cannot be recovered. Do not run it again';

/** Identifies a request. */
export type RequestTag = Pick<LoggedReceipt, 'writer' | 'sequence'>;

/** The receipt of a statement whose version is not proposed yet. */
export class PendingReceipt {
  readonly version: number;
  readonly #tag: RequestTag;
  readonly #tail: number;
  readonly #response = new ByteWriter(32);

  constructor(tag: RequestTag, version: number, tail: number, { lastInsertId, changes }: ClientCounters) {
    this.#tag = tag;
    this.version = version;
    this.#tail = tail;
    writeResult(this.#response, lastInsertId, changes);
  }

  /** Records the rows of RETURNING. Like `recordFailure`, it must be called in the event loop turn that created the version. */
  recordRows(rows: Uint8Array): void {
    if (rows.length <= MAX_ROW_BYTES) this.#response.raw(rows);
    else writeFailure(this.#response, SQLITE_TOOBIG, ROWS_LOST_MESSAGE, true);
  }

  recordFailure({ code, message, keptRows }: SqlError): void {
    writeFailure(this.#response, code, message, keptRows);
  }

  get receipt(): LoggedReceipt {
    const { writer, sequence } = this.#tag;
    return { writer, sequence, tail: this.#tail, response: this.#response.written() };
  }
}

/** The pending receipts of one database, in the order of their versions. */
export class PendingReceipts extends Queue<PendingReceipt> {
  /** Removes the receipts up to `version`, and returns the latest of each writer. */
  takeUpTo(version: number): LoggedReceipt[] {
    if (this.length === 0) return [];
    const latest = new Map<bigint, LoggedReceipt>();
    while ((this.peek()?.version ?? Infinity) <= version) {
      const { receipt } = this.shift()!;
      latest.set(receipt.writer, receipt);
    }
    return [...latest.values()];
  }
}

interface StoredReceipt extends LoggedReceipt {
  readonly database: string;
  /** The index of the log entry that contains the receipt. */
  readonly index: number;
}

/** The latest committed receipt of each writer, for all databases of a node. */
export class CommittedReceipts {
  /** The receipts by writer id, oldest first. */
  readonly #byWriter = new Map<bigint, StoredReceipt>();
  readonly #maxBytes: number;
  #bytes = 0;
  /** Receipts of entries up to this one may be missing. */
  #horizonIndex = 0;

  constructor(maxBytes: number = MAX_TOTAL_BYTES) {
    this.#maxBytes = maxBytes;
  }

  add(database: string, index: number, receipts: readonly LoggedReceipt[]): void {
    for (const { writer, sequence, tail, response } of receipts) {
      this.#remove(writer);
      // Copy the response, because a view would keep the whole log entry in memory.
      this.#byWriter.set(writer, { writer, sequence, tail, response: new Uint8Array(response), database, index });
      this.#bytes += OVERHEAD_BYTES + response.length;
    }
    while (this.#bytes > this.#maxBytes) {
      const [oldest] = this.#byWriter.values();
      this.#horizonIndex = oldest!.index;
      this.#remove(oldest!.writer);
    }
  }

  #remove(writer: bigint): void {
    const stored = this.#byWriter.get(writer);
    if (stored === undefined) return;
    this.#byWriter.delete(writer);
    this.#bytes -= OVERHEAD_BYTES + stored.response.length;
  }

  /** Must be called when a snapshot has replaced the entries up to `index`. Snapshots have no receipts. */
  restored(index: number): void {
    // Drop all receipts: one may cover only the start of a script whose later statements are in the snapshot.
    this.#byWriter.clear();
    this.#bytes = 0;
    this.#horizonIndex = index;
  }

  /** Returns the receipt of a request sent after entry `since` was committed. `forgotten` means that the outcome is unknown. */
  find(database: string, { writer, sequence }: RequestTag, since: number): StoredReceipt | 'absent' | 'forgotten' {
    const stored = this.#byWriter.get(writer);
    if (stored?.database !== database) return since >= this.#horizonIndex ? 'absent' : 'forgotten';
    if (stored.sequence === sequence) return stored;
    return stored.sequence < sequence ? 'absent' : 'forgotten';
  }
}
