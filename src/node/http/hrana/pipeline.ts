/** Hrana over HTTP: a pipeline answers several requests at once, and a cursor streams the results of a batch. */

import { ByteWriter } from '../../../base/lib/bytes.ts';
import { UnreadResponse, type UnreadResponses } from '../../../core/engine/index.ts';
import { HttpFailure, clientDisconnected } from '../failure.ts';
import { toErrorBody, type HranaStream } from './requests.ts';
import { writeAscii, writeJson } from '../../../base/lib/json-text.ts';
import type { StreamState } from './loss.ts';
import { finalBaton } from './streams.ts';
import { BufferedOutput } from '../buffered.ts';
import { READ_TOKEN_HEADER, sendJson, sendChunk, sendResultHead, type HttpExchange } from '../exchange.ts';
import { listField, requireObject, type JsonFields } from '../shape.ts';
import type { TimeSlicer } from '../time-slicer.ts';

/** Keeps a request's stream open for the client's next request. */
export interface StreamHolder {
  /** Throws HttpFailure if there are too many streams. Must be called before the first statement runs. */
  checkStreamLimit(): void;
  /** Keeps the stream and returns its baton. `interrupt` is called if the next request arrives while this one is still running. */
  issueBaton(state: StreamState, interrupt?: () => void): string;
  readonly baseUrl: string | undefined;
  readonly slicer: TimeSlicer;
  /** Tracks the memory of responses that clients have not read. */
  readonly unread: UnreadResponses;
}

const CLOSED_IN_TRANSACTION_MESSAGE =
  'the client closed the stream during a write transaction, so the transaction was rolled back. With the libsql ' +
  'package, prepare statements after BEGIN. MikroORM needs a dialect: see docs/guides/orms.md';

/** The entries of a cursor are sent in chunks of about this many bytes. */
const CURSOR_CHUNK_BYTES = 16 * 1024;

export async function servePipeline(
  exchange: HttpExchange,
  stream: HranaStream,
  fields: JsonFields,
  holder: StreamHolder,
): Promise<void> {
  const requests = listField(fields, 'requests');
  const closes = requests.some(isClose);
  if (!closes) holder.checkStreamLimit();
  if (requests.length === 0) stream.checkNotLost();
  const output = BufferedOutput.for(exchange, holder.unread);
  const { writer } = output;
  let isClosed = false;
  writeAscii(writer, '{"results":[');
  for (const [position, value] of requests.entries()) {
    await holder.slicer.yieldIfDue();
    if (position > 0) writeAscii(writer, ',');
    const start = writer.offset;
    try {
      const request = requireObject(value, 'requests');
      if (isClosed) throw new HttpFailure('STREAM_EXPIRED', 'the stream was closed by an earlier request');
      writeAscii(writer, '{"type":"ok","response":');
      if (isClose(request)) {
        isClosed = true;
        // The `libsql` package keeps the baton for its ROLLBACK only if closing fails, and then reports that error.
        if (position > 0) stream.repeatCommitError();
        // The `libsql` package ignores BEGIN for a statement that was prepared before it, and closes the stream right after
        // the write. Closing rolls the write back, so the client must get an error.
        if (position > 0 && stream.ownsWriteLock)
          throw new HttpFailure('STREAM_EXPIRED', CLOSED_IN_TRANSACTION_MESSAGE);
        writeAscii(writer, '{"type":"close"}');
      } else await stream.serve(request, output);
      writeAscii(writer, '}');
    } catch (error) {
      const report = toErrorBody(error);
      writer.offset = start;
      writeJson(writer, { type: 'error', error: report });
    }
    if (exchange.response.destroyed) return;
  }
  writeAscii(writer, '],"baton":');
  writeJson(writer, closes || stream.isFinished ? finalBaton(stream) : holder.issueBaton(stream.state));
  writeAscii(writer, ',"base_url":');
  writeJson(writer, holder.baseUrl ?? null);
  writeAscii(writer, '}');
  sendJson(exchange, writer);
}

const isClose = (request: unknown): boolean =>
  typeof request === 'object' && request !== null && 'type' in request && request.type === 'close';

/** Returns the handler for a Hrana 1 request, whose result is the whole response. It rejects if the request fails. */
export const singleRequestHandler =
  (type: 'execute' | 'batch') =>
  async (exchange: HttpExchange, stream: HranaStream, fields: JsonFields, { unread }: StreamHolder): Promise<void> => {
    const output = BufferedOutput.for(exchange, unread);
    await stream.serve({ ...fields, type }, output);
    sendJson(exchange, output.writer);
  };

export async function serveCursor(
  exchange: HttpExchange,
  stream: HranaStream,
  fields: JsonFields,
  holder: StreamHolder,
): Promise<void> {
  const { response, readToken } = exchange;
  const batch = requireObject(fields['batch'], 'batch');
  holder.checkStreamLimit();
  const writer = new ByteWriter(1024);
  const unread = new UnreadResponse(holder.unread, () => response.destroy());
  let isComplete = false;
  let hasBegun = false;
  const onClose = (): void => stream.endResult();
  const begin = (): void => {
    // Do not keep the stream for a client that has disconnected and will never receive the baton.
    if (response.destroyed) throw clientDisconnected();
    hasBegun = true;
    // The baton may be sent before the batch ends. The remaining steps may add state, so assume the worst case, `settings`.
    const state = isComplete || listField(batch, 'steps').length <= 1 ? stream.state : 'settings';
    const baton = stream.isFinished ? finalBaton(stream) : holder.issueBaton(state, () => response.destroy());
    response.once('close', onClose);
    // Send a read token only if the batch is complete, because its remaining statements may write.
    if (isComplete) response.setHeader(READ_TOKEN_HEADER, readToken());
    sendResultHead(exchange, { 'content-type': 'application/x-ndjson' });
    response.write(`${JSON.stringify({ baton, base_url: holder.baseUrl ?? null })}\n`);
  };
  const send = async (): Promise<void> => {
    if (!hasBegun) begin();
    try {
      await sendChunk(response, writer, unread);
    } catch (error) {
      // Discard these entries. The client receives the error instead.
      writer.clear();
      throw error;
    }
  };
  const flush = async (): Promise<void> => {
    if (hasBegun && response.destroyed) throw clientDisconnected();
    if (writer.offset >= CURSOR_CHUNK_BYTES) await send();
  };
  try {
    await stream.writeCursorEntries(batch, { writer, flush });
  } finally {
    response.off('close', onClose);
  }
  isComplete = true;
  await send();
  response.end();
}
