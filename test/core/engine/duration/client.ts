/** Sends a request to a session as the wire and HTTP servers do, and collects everything that a client can observe. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { ByteWriter, decodeUtf8, encodeUtf8 } from '../../../../src/base/lib/bytes.ts';
import {
  executionRequest,
  SqlError,
  type ResponseSink,
  type RowSource,
  type Session,
} from '../../../../src/core/engine/index.ts';
import { resultStyle } from '../../../../src/node/http/hrana/style.ts';
import { decodeResponse, FrameParser, RowsReader, type WireValue } from '../../../../src/protocol/wire/index.ts';
import { parameters } from '../../../support/client/connection.ts';
import type { EngineWorld } from '../../../support/engine/engine-world.ts';
import type { Request } from './program.ts';

const CHUNK_BYTES = 64 * 1024;
const POLL_MS = 20;
const RESPONSE_DEADLINE_MS = 600_000;
/** The client closes its connection if an INTERRUPT takes longer. */
const INTERRUPT_DEADLINE_MS = 1000;

export interface Outcome {
  readonly error?: { readonly code: number; readonly message: string } | undefined;
  /** The column names and rows, or any other response, as text. */
  readonly response: string;
  readonly status: Session['transactionStatus'];
  readonly counters: string;
}

function formatValue({ value }: WireValue): string {
  if (value instanceof Uint8Array) return `blob ${createHash('sha1').update(value).digest('hex')}`;
  return typeof value === 'string' ? `'${value}'` : typeof value === 'number' ? value.toExponential() : String(value);
}

/** Returns a line with the column names and one for each row, regardless of how the rows are divided into messages. */
function formatWireRows(bytes: Uint8Array): string {
  const parser = new FrameParser(2 ** 30);
  parser.push(bytes);
  const lines: string[] = [];
  for (let frame = parser.next(); frame !== undefined; frame = parser.next()) {
    const response = decodeResponse(frame.type, frame.schema, frame.body);
    assert.ok(response.kind === 'rows');
    const reader = new RowsReader(response.body);
    const columns = reader.columnNames();
    if (lines.length === 0) lines.push(columns.join());
    for (let row = reader.row(); row !== undefined; row = reader.row()) lines.push(row.map(formatValue).join());
  }
  return lines.join('\n');
}

export class Exchange implements ResponseSink {
  readonly #world: EngineWorld;
  readonly #session: Session;
  readonly #request: Request;
  readonly #rowBytes = new ByteWriter();
  #source: RowSource | undefined = undefined;
  #response = '';
  #error: Outcome['error'] = undefined;
  #isDone = false;

  constructor(world: EngineWorld, session: Session, request: Request) {
    this.#world = world;
    this.#session = session;
    this.#request = request;
  }

  run(): Outcome {
    const { interruptAfterMs, isHttp } = this.#request;
    this.#send();
    const cancellation = interruptAfterMs === undefined ? undefined : this.#interruptAfter(interruptAfterMs);
    this.#wait(RESPONSE_DEADLINE_MS);
    assert.ok(this.#isDone, 'the request gets a response');
    const { lastInsertId, changes, totalChanges } = this.#session.counters;
    const counters = `rowid ${lastInsertId}, changes ${changes}, total ${totalChanges}`;
    const status = this.#session.transactionStatus;
    // A canceled read may or may not have finished, so its rows and error are not compared.
    if (cancellation !== undefined) return { response: cancellation, status, counters };
    const rows = (isHttp ? decodeUtf8 : formatWireRows)(this.#rowBytes.copy());
    return { error: this.#error, response: this.#response + rows, status, counters };
  }

  #send(): void {
    const { statements, mode, isHttp } = this.#request;
    const source = this.#session.sqlSourceOf(encodeUtf8(statements.map(({ sql }) => sql).join('; ')));
    const values = mode === 'prepare' ? [] : statements.flatMap(statement => statement.values ?? []);
    const form = {
      parameters: { positional: values, named: new Map() },
      style: resultStyle(3),
      compiled: (description: object) => void (this.#response += JSON.stringify(description)),
    };
    const tuple = isHttp || values.length === 0 ? undefined : parameters(values);
    this.#session.execute(executionRequest(source, mode, tuple, isHttp ? { form } : {}), this);
  }

  #wait(ms: number): void {
    const { clock } = this.#world;
    const endMs = clock.nowMs + ms;
    while (!this.#isDone && clock.nowMs < endMs) {
      this.#world.settle();
      if (!this.#isDone) clock.pass(POLL_MS);
    }
  }

  #interruptAfter(ms: number): string {
    this.#wait(ms);
    for (let waitedMs = 0; !this.#isDone && waitedMs < INTERRUPT_DEADLINE_MS; waitedMs += POLL_MS) {
      const isStopped = this.#source?.isInterruptible ?? this.#session.interrupt() === 'stopped';
      if (isStopped) this.#finish();
      else this.#wait(POLL_MS);
    }
    return this.#isDone ? 'ended promptly' : `still running ${INTERRUPT_DEADLINE_MS} ms after INTERRUPT`;
  }

  prepared(parameterCount: number, tail: number): void {
    this.#response += `prepared: ${parameterCount} parameters, tail ${tail}`;
    this.#finish();
  }

  result(lastInsertId: bigint, changes: number): void {
    this.#response += `result: rowid ${lastInsertId}, changes ${changes}`;
    this.#finish();
  }

  failed({ code, message }: SqlError): void {
    this.#error = { code, message };
    this.#finish();
  }

  rows(source: RowSource): void {
    this.#source = source;
    const isComplete = this.#fill(source);
    source.whenSendable(error => (error === undefined ? this.#chunkSent(source, isComplete) : this.failed(error)));
  }

  #fill(source: RowSource): boolean {
    const writer = new ByteWriter();
    try {
      return source.fill(writer, CHUNK_BYTES);
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      this.#error = { code: error.code, message: error.message };
      return true;
    } finally {
      this.#rowBytes.raw(writer.copy());
    }
  }

  #chunkSent(source: RowSource, isComplete: boolean): void {
    if (isComplete || this.#isDone) return this.#finish();
    const next = (): void => {
      if (!this.#isDone) this.#chunkSent(source, this.#fill(source));
    };
    if (source.whenMore === undefined) this.#world.clock.defer(next);
    else source.whenMore(next);
  }

  #finish(): void {
    if (this.#isDone) return;
    this.#isDone = true;
    this.#source?.close();
  }
}
