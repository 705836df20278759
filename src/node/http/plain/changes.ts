/** Sends a change feed as server-sent events. */

import { SqlError, UnreadResponse, type Engine } from '../../../core/engine/index.ts';
import type { ChangeFeeds, FeedSink } from '../../../core/feed/index.ts';
import { realClock } from '../../../base/host/index.ts';
import { feedOptionsError, type FeedOptions } from '../../../protocol/feed-position.ts';
import { SQLITE_IOERR_NOT_LEADER } from '../../../base/lib/sqlite-codes.ts';
import type { HttpExchange } from '../exchange.ts';
import { failureOf, invalidRequest } from '../failure.ts';
import { databaseKey } from '../hrana/requests.ts';
import { encodeEvent, expandChunks } from './server-sent-event.ts';

/** The response headers. `x-accel-buffering` stops nginx from buffering the events. */
const HEADERS = { 'content-type': 'text/event-stream', 'cache-control': 'no-store', 'x-accel-buffering': 'no' };
/** Disables keep-alive, so that a reconnect opens a new connection and a TCP load balancer can choose another node. */
const STREAM_HEADERS = { ...HEADERS, connection: 'close' };
/** How long a browser waits before it reconnects. */
const RETRY_MS = 500;
const QUERY_PARAMETERS = ['tables', 'after', 'initial'];

/** Resolves when the stream has ended. Rejects if the request is invalid or not permitted. */
export async function streamChanges(
  exchange: HttpExchange,
  feeds: ChangeFeeds,
  engine: Engine,
  database: string,
): Promise<void> {
  const { request, response, user } = exchange;
  const options = parseFeedOptions(exchange);
  const key = databaseKey(database);
  engine.permissions.check(user, key, 'read');
  if (request.method === 'HEAD') return void response.writeHead(200, HEADERS).end();
  const begin = (): void => void response.writeHead(200, STREAM_HEADERS).write(`retry: ${RETRY_MS}\n\n`);
  const unread = new UnreadResponse(engine.unread, () => response.destroy());
  /** The unwritten chunks of the current event. */
  let remaining: Iterator<Uint8Array> | undefined;
  let restBytes = 0;
  const writeRest = (): void => {
    if (remaining !== undefined && !writeChunks(response, remaining))
      return unread.set(restBytes + response.writableLength);
    remaining = undefined;
  };
  const sink: FeedSink = {
    get isFull() {
      return remaining !== undefined || response.writableNeedDrain;
    },
    send: event => {
      const { pieces, largeBytes } = encodeEvent(event);
      [remaining, restBytes] = [expandChunks(pieces), largeBytes];
      writeRest();
    },
    heartbeat: position => void response.write(position === undefined ? ':\n\n' : `id: ${position}\n\n`),
    end: error => {
      // An error event cannot follow a partially written event, so drop the connection.
      if (remaining !== undefined && restBytes > 0) return void response.destroy();
      remaining = undefined;
      response.end(`event: failure\ndata: ${JSON.stringify({ error: errorBody(error) })}\n\n`);
    },
  };
  try {
    const subscription = feeds.subscribe({ ...options, key, user }, sink);
    begin();
    response.on('drain', () => {
      unread.set(0);
      // Defer the next write, so that a fast reader cannot starve the event loop.
      realClock.defer(() => {
        if (response.destroyed) return;
        writeRest();
        subscription.drained();
      });
    });
    if (!response.destroyed) await new Promise(resolve => response.once('close', resolve));
    unread.set(0);
    subscription.close();
  } catch (error) {
    if (!(error instanceof SqlError) || error.code !== SQLITE_IOERR_NOT_LEADER) throw error;
    // Respond with 200 and end the stream: EventSource then reconnects, but it gives up on any other status.
    begin();
    sink.end(error);
  }
}

/** Writes chunks until the response buffer is full. Returns whether all of them were written. */
function writeChunks(response: HttpExchange['response'], pieces: Iterator<Uint8Array>): boolean {
  try {
    for (let piece = pieces.next(); piece.done !== true; piece = pieces.next()) {
      if (!response.write(piece.value)) return false;
    }
    return true;
  } catch {
    // A page of a large value could not be read. The client receives the error when it reconnects.
    response.destroy();
    return false;
  }
}

const errorBody = (error: SqlError): object =>
  error.code === SQLITE_IOERR_NOT_LEADER ? { message: error.message, code: 'NOT_READY' } : failureOf(error).report;

/** Parses the feed options from the query string and `Last-Event-ID`. Throws HttpFailure. */
function parseFeedOptions({ request }: HttpExchange): FeedOptions {
  const query = new URLSearchParams(/\?(.*)$/s.exec(request.url ?? '')?.[1]);
  const unknown = [...query.keys()].find(name => !QUERY_PARAMETERS.includes(name));
  if (unknown !== undefined)
    throw invalidRequest(`unknown parameter "${unknown}": valid ones are ${QUERY_PARAMETERS.join(', ')}`);
  const repeated = ['after', 'initial'].find(name => new Set(query.getAll(name)).size > 1);
  if (repeated !== undefined) throw invalidRequest(`the parameter "${repeated}" has conflicting values`);
  const initial = query.get('initial') ?? 'false';
  const options = {
    tables: query.has('tables') ? query.getAll('tables').flatMap(list => list.split(',')) : undefined,
    after: request.headers['last-event-id'] || (query.get('after') ?? undefined),
    initial: initial === 'true' || initial === 'false' ? initial === 'true' : initial,
  };
  const problem = feedOptionsError(options) ?? feedOptionsError({ after: query.get('after') ?? undefined });
  if (problem !== undefined) throw invalidRequest(problem);
  return options as FeedOptions;
}
