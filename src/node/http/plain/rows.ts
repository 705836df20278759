/** Streams the rows of a statement as they are produced, one per line. */

import { encodeUtf8, ByteWriter } from '../../../base/lib/bytes.ts';
import { noDatabaseError, UnreadResponse, type RowStyle } from '../../../core/engine/index.ts';
import { peerOf } from '../access.ts';
import { sendChunk, sendResultHead, type HttpExchange } from '../exchange.ts';
import { failureOf, MisdirectedRequest, needsLeader, invalidRequest, clientDisconnected } from '../failure.ts';
import { databaseKey } from '../hrana/requests.ts';
import { idempotencyKeyOf } from './once.ts';
import { parametersOf, VALUE_STYLE } from './requests.ts';
import { stringField, type JsonFields } from '../shape.ts';
import { runSql, type SqlHost } from '../statement.ts';

const JSON_LINES_STYLE: RowStyle = {
  values: VALUE_STYLE,
  head: ['{"columns":', { columns: 'name' }, ',"types":', { columns: 'decltype' }, '}\n'],
  beforeRow: encodeUtf8('['),
  afterRow: encodeUtf8(']\n'),
  betweenRows: encodeUtf8(''),
  end: '',
};

/** Whether the request permits its statement to write. */
export const allowsWrites = (fields: JsonFields): boolean => fields['changes'] === true;

/**
 * Streams a result as JSON lines: the columns, the rows, and then the change counters or the error. Rejects instead if an
 * error occurs before anything has been sent. `json` is the raw request body.
 */
export async function streamRows(
  exchange: HttpExchange,
  { engine, clock, openSession }: SqlHost,
  database: string,
  fields: JsonFields,
  json: string,
): Promise<void> {
  const { response, user } = exchange;
  if (allowsWrites(fields) && idempotencyKeyOf(exchange.request, fields) !== undefined) {
    const message =
      '/rows does not support Idempotency-Key, because streamed responses are not stored: send the write to /query';
    throw invalidRequest(message);
  }
  // The console writes through this route, and each of an operator's writes must be revertible alone.
  const options = { isReader: !allowsWrites(fields), wantsSeparateEntries: true };
  const request = { sql: stringField(fields, 'sql'), mode: 'query', style: JSON_LINES_STYLE } as const;
  const parameters = parametersOf(fields, json);
  const session = openSession(databaseKey(database), options, user, peerOf(exchange.request, exchange.isForwarded));
  const onClose = (): void => session.disconnected();
  response.once('close', onClose);
  const writer = new ByteWriter(1024);
  const unread = new UnreadResponse(engine.unread, () => response.destroy());
  const flush = async (): Promise<void> => {
    if (response.destroyed) throw clientDisconnected();
    if (!response.headersSent) sendResultHead(exchange, { 'content-type': 'application/x-ndjson' });
    if (writer.offset > 0) await sendChunk(response, writer, unread);
  };
  const writeLastLine = (line: object): void => writer.raw(encodeUtf8(`${JSON.stringify(line)}\n`));
  try {
    const { affectedRows, lastInsertId } = await runSql(session, clock, { ...request, parameters }, { writer, flush });
    writeLastLine({ rowsAffected: affectedRows, lastInsertId: String(lastInsertId) });
  } catch (error) {
    if (!response.headersSent) throw needsLeader(error, false) ? new MisdirectedRequest() : error;
    writer.clear();
    writeLastLine({ error: failureOf(error).report });
  } finally {
    response.off('close', onClose);
    session.terminate(noDatabaseError());
  }
  await flush();
  response.end();
}
