/**
 * Runs reads in the application's thread, directly on the pages of the embedded node. This avoids the round trip that
 * dominates the cost of a short read (design rules, "Reads in the application's thread").
 */

import type { Clock } from '../../base/host/types.ts';
import { ByteReader, ByteWriter } from '../../base/lib/bytes.ts';
import { FrameParser, ParameterTuple } from '../../protocol/wire/index.ts';
import { CollectingCall } from '../transport/call.ts';
import { MAX_SCHEMA_0_PARAMETERS, writeParameters } from '../values/parameters.ts';
import type { BoundSql } from '../parsing/parsed-sql.ts';
import type { RowFormat } from '../values/row-decoder.ts';
import type { ClientSettings } from '../options.ts';

/** Runs SQLite on the node's pages (`core/engine/runners/in-process-reader.ts`). */
export interface LocalReader {
  /** Runs a statement. Returns the response messages, valid until the next call, or undefined if the node must run the statement. */
  query(sql: Uint8Array, strictNames: boolean, parameters: ParameterTuple): Uint8Array | undefined;
  close(): void;
}

/** The total time that reads may take in one turn of the event loop. */
const MAX_READ_MS_PER_TURN = 10;

export class DirectReads {
  readonly #reader: LocalReader;
  readonly #clock: Clock;
  readonly #settings: ClientSettings;
  readonly #writer = new ByteWriter();
  /** When the first read of this turn of the event loop began; undefined if there was none. */
  #turnStartMs: number | undefined = undefined;
  #nextTurn: Promise<void> = Promise.resolve();

  constructor(reads: LocalReader, clock: Clock, settings: ClientSettings) {
    this.#reader = reads;
    this.#clock = clock;
    this.#settings = settings;
  }

  /** Returns undefined if a read may run now, or else a promise for the next event loop turn, so that local reads cannot starve the loop. */
  yieldIfDue(): Promise<void> | undefined {
    const nowMs = this.#clock.monotonicMs();
    if (this.#turnStartMs === undefined) {
      this.#turnStartMs = nowMs;
      this.#nextTurn = new Promise(resolve => {
        this.#clock.defer(() => {
          this.#turnStartMs = undefined;
          resolve();
        });
      });
    }
    return nowMs - this.#turnStartMs < MAX_READ_MS_PER_TURN ? undefined : this.#nextTurn;
  }

  /** Runs a read in this thread. Returns undefined if it must be sent to a node instead. */
  collect({ plan, parameters }: BoundSql, format: RowFormat): CollectingCall | undefined {
    const writer = this.#writer;
    writer.clear();
    const schema = parameters.length > MAX_SCHEMA_0_PARAMETERS ? 1 : 0;
    writeParameters(writer, parameters, schema, this.#settings.dateParameters);
    const tuple = ParameterTuple.decode(new ByteReader(writer.bytes, 0, writer.offset), schema);
    const rows = this.#reader.query(plan.bytes, !this.#settings.doubleQuotedStrings, tuple);
    if (rows === undefined) return undefined;
    const call = new CollectingCall(plan, format);
    const parser = new FrameParser(Infinity);
    parser.push(rows);
    for (let frame = parser.next(); frame !== undefined; frame = parser.next()) call.message(frame);
    return call;
  }

  close(): void {
    this.#reader.close();
  }
}
