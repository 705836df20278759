/** Sends a change feed as server-sent events. */

import { SqliteError, UnreadAnswer, type Engine } from '../../engine/index.ts';
import { oncePer, type FeedEvent, type Feeds, type FeedSink } from '../../feed/index.ts';
import type { Table, TableChanges, Value } from '../../feed/index.ts';
import { Writer } from '../../lib/bytes.ts';
import { feedOptionsDefect, type FeedOptions } from '../../lib/feed-position.ts';
import { ascii, json, real } from '../../lib/json-text.ts';
import { SQLITE_IOERR_NOT_LEADER } from '../../lib/sqlite-codes.ts';
import type { Exchange } from '../exchange.ts';
import { Failure, failureOf } from '../failure.ts';
import { databaseKey } from '../hrana/requests.ts';

/** `x-accel-buffering` stops nginx from collecting the events. */
const HEADERS = { 'content-type': 'text/event-stream', 'cache-control': 'no-store', 'x-accel-buffering': 'no' };
/** A reconnect needs a new connection, so that a TCP load balancer can choose another node. */
const STREAM_HEADERS = { ...HEADERS, connection: 'close' };
/** How long a browser waits before it reconnects. */
const RETRY_MS = 500;
const PARAMETERS = ['tables', 'after', 'initial'];

/** Resolves when the stream has ended. Rejects if the request is invalid or not permitted. */
export async function streamChanges(exchange: Exchange, feeds: Feeds, engine: Engine, database: string): Promise<void> {
  const { request, response, user } = exchange;
  const options = optionsOf(exchange);
  const key = databaseKey(database);
  engine.rights.check(user, key, 'read');
  if (request.method === 'HEAD') return void response.writeHead(200, HEADERS).end();
  const begin = (): void => void response.writeHead(200, STREAM_HEADERS).write(`retry: ${RETRY_MS}\n\n`);
  const unread = new UnreadAnswer(engine.unread, () => response.destroy());
  const sink: FeedSink = {
    get isFull() {
      return response.writableNeedDrain;
    },
    send: event => {
      if (!response.write(eventBytes(event))) unread.set(response.writableLength);
    },
    beat: position => void response.write(position === undefined ? ':\n\n' : `id: ${position}\n\n`),
    end: error => void response.end(`event: failure\ndata: ${JSON.stringify({ error: reportOf(error) })}\n\n`),
  };
  try {
    const subscription = feeds.subscribe({ ...options, key, user }, sink);
    begin();
    response.on('drain', () => {
      unread.set(0);
      subscription.drained();
    });
    if (!response.destroyed) await new Promise(resolve => response.once('close', resolve));
    unread.set(0);
    subscription.close();
  } catch (error) {
    if (!(error instanceof SqliteError) || error.code !== SQLITE_IOERR_NOT_LEADER) throw error;
    // EventSource gives up after any other status than 200, but reconnects when a stream ends.
    begin();
    sink.end(error);
  }
}

const reportOf = (error: SqliteError): object =>
  error.code === SQLITE_IOERR_NOT_LEADER ? { message: error.message, code: 'NOT_READY' } : failureOf(error).report;

/** Throws Failure. */
function optionsOf({ request }: Exchange): FeedOptions {
  const query = new URLSearchParams(/\?(.*)$/s.exec(request.url ?? '')?.[1]);
  const unknown = [...query.keys()].find(name => !PARAMETERS.includes(name));
  if (unknown !== undefined)
    throw new Failure('REQUEST_INVALID', `unknown parameter "${unknown}": valid ones are ${PARAMETERS.join(', ')}`);
  const repeated = ['after', 'initial'].find(name => query.getAll(name).length > 1);
  if (repeated !== undefined) throw new Failure('REQUEST_INVALID', `the parameter "${repeated}" must occur only once`);
  const initial = query.get('initial') ?? 'false';
  const options = {
    tables: query.has('tables') ? query.getAll('tables').flatMap(list => list.split(',')) : undefined,
    after: request.headers['last-event-id'] || (query.get('after') ?? undefined),
    initial: initial === 'true' || initial === 'false' ? initial === 'true' : initial,
  };
  const defect = feedOptionsDefect(options) ?? feedOptionsDefect({ after: query.get('after') ?? undefined });
  if (defect !== undefined) throw new Failure('REQUEST_INVALID', defect);
  return options as FeedOptions;
}

const eventBytes = oncePer(({ tables, ...event }: FeedEvent) => {
  const writer = new Writer(1024);
  ascii(writer, `id: ${event.position}\ndata: `);
  json(writer, event);
  writer.offset--; // reopens the object
  ascii(writer, ',"changes":[');
  for (const [i, table] of tables.entries()) {
    if (i > 0) ascii(writer, ',');
    writer.raw(tableBytes(table));
  }
  ascii(writer, ']}\n\n');
  return writer.written();
});

const tableBytes = oncePer(({ before, after, changes }: TableChanges) => {
  const writer = new Writer(1024);
  for (const [i, change] of changes.entries()) {
    ascii(writer, i === 0 ? '{"table":' : ',{"table":');
    json(writer, after.name);
    ascii(writer, `,"kind":"${change.kind}","key":[`);
    for (const [column, value] of change.key.entries()) {
      if (column > 0) ascii(writer, ',');
      writeValue(writer, value);
    }
    ascii(writer, '],"before":');
    writeRow(writer, before, change.before);
    ascii(writer, ',"after":');
    writeRow(writer, after, change.after);
    ascii(writer, '}');
  }
  return writer.written();
});

function writeRow(writer: Writer, { columns }: Table, values: readonly Value[] | undefined): void {
  if (values === undefined) return ascii(writer, 'null');
  for (const [column, value] of values.entries()) {
    ascii(writer, column === 0 ? '{' : ',');
    json(writer, columns[column]!.name);
    ascii(writer, ':');
    writeValue(writer, value);
  }
  return ascii(writer, '}');
}

/** Writes a value as `/query` does. */
function writeValue(writer: Writer, value: Value): void {
  if (typeof value === 'number') real(writer, value);
  else if (typeof value === 'bigint')
    ascii(writer, Number.isSafeInteger(Number(value)) ? `${value}` : `{"integer":"${value}"}`);
  else if (value === null || typeof value === 'string') json(writer, value);
  else json(writer, { base64: Buffer.from(value.buffer, value.byteOffset, value.length).toString('base64') });
}
