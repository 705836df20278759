/** What local reads and granted transactions share, because both run statements in the application's thread. */

import type { Clock } from '../../base/host/types.ts';
import { ByteReader, ByteWriter } from '../../base/lib/bytes.ts';
import { FrameParser, ParameterTuple } from '../../protocol/wire/index.ts';
import type { ParsedSql } from '../parsing/parsed-sql.ts';
import { CollectingCall } from '../transport/call.ts';
import type { DateParameters, Parameter } from '../types.ts';
import { MAX_SCHEMA_0_PARAMETERS, writeParameters } from '../values/parameters.ts';
import type { RowFormat } from '../values/row-decoder.ts';

/** The total time that statements may take in one turn of the event loop. */
const MAX_MS_PER_TURN = 10;

/** Keeps statements that resolve at once from starving the event loop. */
export class TurnBudget {
  readonly #clock: Clock;
  /** When the first statement of this turn of the event loop began; undefined if there was none. */
  #turnStartMs: number | undefined = undefined;
  #nextTurn: Promise<void> = Promise.resolve();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns undefined if a statement may run now, or else a promise for the next turn. */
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
    return nowMs - this.#turnStartMs < MAX_MS_PER_TURN ? undefined : this.#nextTurn;
  }
}

/** Encodes parameters as a request would have them. The result shares memory with `writer`, which must be empty. */
export function parameterTupleOf(
  parameters: readonly Parameter[],
  dates: DateParameters,
  writer: ByteWriter = new ByteWriter(64),
): ParameterTuple {
  const schema = parameters.length > MAX_SCHEMA_0_PARAMETERS ? 1 : 0;
  writeParameters(writer, parameters, schema, dates);
  return ParameterTuple.decode(new ByteReader(writer.written()), schema);
}

/** Decodes the messages that a node would have sent for a statement. */
export function callFromMessages(plan: ParsedSql, format: RowFormat, messages: Uint8Array): CollectingCall {
  const call = new CollectingCall(plan, format);
  const parser = new FrameParser(Infinity);
  parser.push(messages);
  for (let frame = parser.next(); frame !== undefined; frame = parser.next()) call.message(frame);
  return call;
}
