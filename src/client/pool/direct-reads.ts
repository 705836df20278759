/**
 * Runs reads in the application's thread, directly on the pages of the embedded node. This avoids the round trip that
 * dominates the cost of a short read (design rules, "Reads in the application's thread").
 */

import type { Clock } from '../../base/host/types.ts';
import { ByteWriter } from '../../base/lib/bytes.ts';
import type { ParameterTuple } from '../../protocol/wire/index.ts';
import type { CollectingCall } from '../transport/call.ts';
import type { BoundSql } from '../parsing/parsed-sql.ts';
import type { RowFormat } from '../values/row-decoder.ts';
import type { ClientSettings } from '../options.ts';
import { callFromMessages, parameterTupleOf, TurnBudget } from './in-thread.ts';

/** Runs SQLite on the node's pages (`core/engine/runners/in-process-reader.ts`). */
export interface LocalReader {
  /** Runs a statement. Returns the response messages, valid until the next call, or undefined if the node must run the statement. */
  query(sql: Uint8Array, strictNames: boolean, parameters: ParameterTuple): Uint8Array | undefined;
  close(): void;
}

export class DirectReads {
  readonly turn: TurnBudget;
  readonly #reader: LocalReader;
  readonly #settings: ClientSettings;
  readonly #writer = new ByteWriter();

  constructor(reads: LocalReader, clock: Clock, settings: ClientSettings) {
    this.turn = new TurnBudget(clock);
    this.#reader = reads;
    this.#settings = settings;
  }

  /** Runs a read in this thread. Returns undefined if it must be sent to a node instead. */
  collect({ plan, parameters }: BoundSql, format: RowFormat): CollectingCall | undefined {
    this.#writer.clear();
    const tuple = parameterTupleOf(parameters, this.#settings.dateParameters, this.#writer);
    const rows = this.#reader.query(plan.bytes, !this.#settings.doubleQuotedStrings, tuple);
    return rows && callFromMessages(plan, format, rows);
  }

  close(): void {
    this.#reader.close();
  }
}
