/** Sends a change feed as server-sent events. */

import { SqlError, UnreadResponse, type Engine } from '../../../core/engine/index.ts';
import type { Feeds, FeedSink } from '../../../core/feed/index.ts';
import { realClock } from '../../../base/host/index.ts';
import { feedOptionsDefect, type FeedOptions } from '../../../protocol/feed-position.ts';
import { SQLITE_IOERR_NOT_LEADER } from '../../../base/lib/sqlite-codes.ts';
import type { Exchange } from '../exchange.ts';
import { Failure, failureOf } from '../failure.ts';
import { databaseKey } from '../hrana/requests.ts';
import { encoded, expanded } from './event-text.ts';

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
  engine.permissions.check(user, key, 'read');
  if (request.method === 'HEAD') return void response.writeHead(200, HEADERS).end();
  const begin = (): void => void response.writeHead(200, STREAM_HEADERS).write(`retry: ${RETRY_MS}\n\n`);
  const unread = new UnreadResponse(engine.unread, () => response.destroy());
  /** The rest of the event that is being written. */
  let rest: Iterator<Uint8Array> | undefined;
  let restBytes = 0;
  const pump = (): void => {
    if (rest !== undefined && !writeChunks(response, rest)) return unread.set(restBytes + response.writableLength);
    rest = undefined;
  };
  const sink: FeedSink = {
    get isFull() {
      return rest !== undefined || response.writableNeedDrain;
    },
    send: event => {
      const { pieces, largeBytes } = encoded(event);
      [rest, restBytes] = [expanded(pieces), largeBytes];
      pump();
    },
    beat: position => void response.write(position === undefined ? ':\n\n' : `id: ${position}\n\n`),
    end: error => {
      // Nothing can follow half an event.
      if (rest !== undefined && restBytes > 0) return void response.destroy();
      rest = undefined;
      response.end(`event: failure\ndata: ${JSON.stringify({ error: reportOf(error) })}\n\n`);
    },
  };
  try {
    const subscription = feeds.subscribe({ ...options, key, user }, sink);
    begin();
    response.on('drain', () => {
      unread.set(0);
      // A fast reader must not keep the event loop from its other work.
      realClock.defer(() => {
        if (response.destroyed) return;
        pump();
        subscription.drained();
      });
    });
    if (!response.destroyed) await new Promise(resolve => response.once('close', resolve));
    unread.set(0);
    subscription.close();
  } catch (error) {
    if (!(error instanceof SqlError) || error.code !== SQLITE_IOERR_NOT_LEADER) throw error;
    // EventSource gives up after any other status than 200, but reconnects when a stream ends.
    begin();
    sink.end(error);
  }
}

/** Writes pieces until the response is full. Returns whether that was all of them. */
function writeChunks(response: Exchange['response'], pieces: Iterator<Uint8Array>): boolean {
  try {
    for (let piece = pieces.next(); piece.done !== true; piece = pieces.next()) {
      if (!response.write(piece.value)) return false;
    }
    return true;
  } catch {
    // A page is unreadable. The client reconnects, and gets the error then.
    response.destroy();
    return false;
  }
}

const reportOf = (error: SqlError): object =>
  error.code === SQLITE_IOERR_NOT_LEADER ? { message: error.message, code: 'NOT_READY' } : failureOf(error).report;

/** Throws Failure. */
function optionsOf({ request }: Exchange): FeedOptions {
  const query = new URLSearchParams(/\?(.*)$/s.exec(request.url ?? '')?.[1]);
  const unknown = [...query.keys()].find(name => !PARAMETERS.includes(name));
  if (unknown !== undefined)
    throw new Failure('REQUEST_INVALID', `unknown parameter "${unknown}": valid ones are ${PARAMETERS.join(', ')}`);
  const repeated = ['after', 'initial'].find(name => new Set(query.getAll(name)).size > 1);
  if (repeated !== undefined)
    throw new Failure('REQUEST_INVALID', `the parameter "${repeated}" has conflicting values`);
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
