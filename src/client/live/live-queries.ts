/**
 * The live queries of a client, which share one connection. A query requests its next result only when the application asks
 * for it, so results never queue up. After a reconnect, each query resumes from the newest position seen.
 */

import { encodeUtf8, ByteReader, ByteWriter } from '../../base/lib/bytes.ts';
import { abortError, DqliteError } from '../../base/lib/errors.ts';
import { isFromOtherCluster, parseToken } from '../../protocol/read-token.ts';
import { feature, liveAction, MAX_LIVE_BYTES, ParameterTuple, responseType } from '../../protocol/wire/index.ts';
import { STORED_ROWS_SCHEMA, type WireRequest } from '../../protocol/wire/index.ts';
import { abortableGenerator, type FeedSource } from '../changes/feed.ts';
import { NodeStream } from '../changes/node-stream.ts';
import { retryOutages } from '../changes/resume.ts';
import type { BoundSql } from '../parsing/parsed-sql.ts';
import { expectKind, type ReplyOf } from '../transport/connection.ts';
import { errorFromFailure, withOutcome } from '../transport/failure.ts';
import type { DateParameters } from '../types.ts';
import { writeParameters } from '../values/parameters.ts';
import { RowDecoder, type RowFormat } from '../values/row-decoder.ts';

/** An upper bound on the size of a request, not counting its SQL and parameters. */
const HEADER_BYTES = 1024;
const NO_BYTES = new Uint8Array();
const EMPTY_REQUEST = {
  ...({ kind: 'live', id: 0, name: NO_BYTES, after: '', digest: '', sql: NO_BYTES } as const),
  parameters: ParameterTuple.of([]),
};

export interface LiveQuerySource extends FeedSource {
  readonly dateParameters: DateParameters;
  readonly doubleQuotedStrings: boolean;
  readonly create: boolean;
  readonly resume: boolean;
}

interface LiveQuery {
  readonly id: number;
  readonly sql: Uint8Array;
  readonly parameters: ParameterTuple;
  /** Aborted when the query ends. The reason is an error, or null for a normal end. */
  readonly controller: AbortController;
  digest: string;
  /** Whether the query has been sent on the current connection. */
  isSubscribed: boolean;
  /** Set while the application waits for a result. */
  deliver: ((rows: Uint8Array | undefined) => void) | undefined;
}

export class ClientLiveQueries {
  readonly #source: LiveQuerySource;
  readonly #queries = new Map<number, LiveQuery>();
  #lastId = 0;
  #stream: NodeStream | undefined = undefined;
  /** Whether the current connection accepts queries. */
  #acceptsQueries = false;
  /** A read token for the newest result so far. */
  #position = '';

  constructor(source: LiveQuerySource) {
    this.#source = source;
  }

  open(bound: BoundSql, format: RowFormat, signal: AbortSignal | undefined): AsyncGenerator<unknown[], void> {
    return abortableGenerator(controller => this.#streamResults(bound, format, signal, controller));
  }

  async *#streamResults(
    bound: BoundSql,
    format: RowFormat,
    signal: AbortSignal | undefined,
    controller: AbortController,
  ): AsyncGenerator<unknown[], void> {
    this.#source.checkOpen();
    const query = this.#createQuery(bound, controller);
    const aborted = (): void => controller.abort(abortError(signal!));
    signal?.addEventListener('abort', aborted);
    controller.signal.addEventListener('abort', () => {
      signal?.removeEventListener('abort', aborted);
      this.#remove(query);
    });
    this.#queries.set(query.id, query);
    try {
      if (signal?.aborted === true) aborted();
      else this.#connect();
      await this.#syncWithLeader(controller.signal);
      for (let rows = await this.#nextResult(query); rows !== undefined; rows = await this.#nextResult(query)) {
        yield decodeRows(rows, format);
      }
      const reason: unknown = controller.signal.reason;
      if (reason instanceof DqliteError) throw withOutcome(reason, { sql: bound.plan.sql, committed: undefined });
      if (reason !== null) throw reason;
    } finally {
      controller.abort(null);
    }
  }

  /** Validates a statement and encodes it as a live query. Throws DqliteError USAGE. */
  #createQuery({ plan, parameters: values }: BoundSql, controller: AbortController): LiveQuery {
    const { sql, bytes } = plan;
    if (!plan.isRead) throw new DqliteError('USAGE', 'a live query must be a SELECT statement', { sql });
    const writer = new ByteWriter();
    writeParameters(writer, values, 1, this.#source.dateParameters);
    if (bytes.length + writer.offset > MAX_LIVE_BYTES - HEADER_BYTES) {
      const message = `the SQL and the parameters of a live query must be less than ${MAX_LIVE_BYTES - HEADER_BYTES} bytes`;
      throw new DqliteError('USAGE', message, { sql });
    }
    const parameters = ParameterTuple.decode(new ByteReader(writer.copy()), 1);
    return {
      id: ++this.#lastId,
      sql: bytes,
      parameters,
      controller,
      digest: '',
      isSubscribed: false,
      deliver: undefined,
    };
  }

  /** Fetches the leader's read token, so that the first result includes every write acknowledged before this call. */
  async #syncWithLeader(signal: AbortSignal): Promise<void> {
    const earlier = this.#position;
    try {
      const { context, resume } = this.#source;
      const token = await retryOutages({ clock: context.host.clock, resume, signal }, () =>
        this.#source.token(signal, resume),
      );
      // Use the leader's token even if it is older than the known position. That happens if a recovery has lost log entries.
      if (this.#position === earlier) this.#position = token;
      else this.#advancePosition(token);
    } catch (error) {
      // A C leader does not report its commit index.
      if (!signal.aborted && !(error instanceof DqliteError && error.code === 'UNSUPPORTED')) throw error;
    }
  }

  #advancePosition(position: string): void {
    const [current, token] = [parseToken(this.#position), parseToken(position)];
    if (token === undefined) return;
    if (
      current === undefined ||
      token.index > current.index ||
      isFromOtherCluster(current, token.clusterId || undefined)
    ) {
      this.#position = position;
    }
  }

  /** Resolves with the query's next result, or with undefined when the query has ended. */
  #nextResult(query: LiveQuery): Promise<Uint8Array | undefined> {
    return new Promise(resolve => {
      if (query.controller.signal.aborted) return resolve(undefined);
      query.deliver = resolve;
      this.#requestResult(query);
    });
  }

  #requestResult(query: LiveQuery): void {
    if (!this.#acceptsQueries) return;
    const { id, digest, sql, parameters, isSubscribed } = query;
    query.isSubscribed = true;
    if (isSubscribed) this.#stream!.send({ ...EMPTY_REQUEST, action: liveAction.next, id });
    else
      this.#stream!.send({
        ...EMPTY_REQUEST,
        action: liveAction.subscribe,
        id,
        after: this.#position,
        digest,
        sql,
        parameters,
      });
  }

  #remove(query: LiveQuery): void {
    this.#queries.delete(query.id);
    query.deliver?.(undefined);
    if (this.#queries.size === 0) {
      this.#stream?.close();
      this.#stream = undefined;
      this.#acceptsQueries = false;
    } else if (this.#acceptsQueries && query.isSubscribed) {
      this.#stream!.send({ ...EMPTY_REQUEST, action: liveAction.end, id: query.id });
    }
  }

  #connect(): void {
    if (this.#stream !== undefined) return;
    const { context, database, doubleQuotedStrings, create, resume } = this.#source;
    const request = (): WireRequest => {
      this.#acceptsQueries = false;
      return { ...EMPTY_REQUEST, action: liveAction.open, name: encodeUtf8(database) };
    };
    const optionalFeatures = (doubleQuotedStrings ? 0 : feature.strictNames) | (create ? 0 : feature.mustExist);
    const stream = new NodeStream(context, {
      optionalFeatures,
      featureName: 'live queries',
      request,
      resume,
    });
    this.#stream = stream;
    const endAll = (reason: unknown): void => {
      if (this.#stream !== stream) return;
      this.#acceptsQueries = false;
      for (const { controller } of this.#queries.values()) controller.abort(reason);
    };
    this.#receive(stream).then(() => endAll(null), endAll);
  }

  async #receive(stream: NodeStream): Promise<void> {
    for (let reply = await stream.next(); reply !== undefined; reply = await stream.next()) {
      if (this.#stream === stream) this.#handleReply(expectKind('live', reply));
    }
  }

  #handleReply({ id, code, text, position, rows }: ReplyOf<'live'>): void {
    if (id === 0) return this.#onStreamOpened();
    const query = this.#queries.get(id);
    if (query === undefined) return;
    if (code !== 0) return query.controller.abort(errorFromFailure({ code, message: text }, undefined));
    this.#advancePosition(position);
    query.digest = text;
    query.deliver?.(rows);
    query.deliver = undefined;
  }

  #onStreamOpened(): void {
    this.#acceptsQueries = true;
    for (const query of this.#queries.values()) {
      query.isSubscribed = false;
      if (query.deliver !== undefined) this.#requestResult(query);
    }
  }
}

/** Decodes the rows of a result. Throws RangeError for a value that the format cannot represent. */
export function decodeRows(body: Uint8Array, format: RowFormat): unknown[] {
  const decoder = new RowDecoder(format, undefined);
  decoder.beginMessage({ type: responseType.rows, schema: STORED_ROWS_SCHEMA, body });
  const rows: unknown[] = [];
  for (let row = decoder.nextRow(); row !== undefined; row = decoder.nextRow()) rows.push(row);
  return rows;
}
