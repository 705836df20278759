/** Serves all live queries of a client on one connection (wire spec section 3.33). */

import { bytesToKey, catchSqlError, missingDatabase, nameError, notLeader, SqlError } from '../engine/index.ts';
import type { HandshakeOptions, LiveSubscriber, LiveSubscription, Session } from '../engine/index.ts';
import type { Connection } from '../../base/host/types.ts';
import { DecodeError, decodeUtf8 } from '../../base/lib/bytes.ts';
import { formatToken, isFromOtherCluster, parseToken } from '../../protocol/read-token.ts';
import { SQLITE_CANTOPEN, SQLITE_MISUSE, SQLITE_READONLY } from '../../base/lib/sqlite-codes.ts';
import { decodeRequest, FrameParser, liveAction, MAX_LIVE_BYTES } from '../../protocol/wire/index.ts';
import { MessageTooLargeError, type WireRequest } from '../../protocol/wire/index.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import type { ProtocolHandler } from './stream.ts';
import { OutboundStream } from './outbound.ts';

/** The session runs no statements, so its dialect does not matter. */
const HANDSHAKE_OPTIONS = { storedValues: true, strictNames: false, isLocal: true };
const NO_ROWS = new Uint8Array();

type LiveRequest = Extract<WireRequest, { kind: 'live' }>;

interface SubscribedQuery extends LiveSubscriber {
  digest: string;
  /** The log index that this node must apply before the first result. */
  after: number;
  readonly sinceMs: number;
  subscription: LiveSubscription | undefined;
}

export class LiveSender implements ProtocolHandler {
  readonly #out: OutboundStream;
  readonly #node: GatewayNode;
  readonly #user: string;
  readonly #databaseKey: string;
  readonly #handshake: HandshakeOptions;
  /** A session that only keeps the database open. */
  readonly #session: Session;
  readonly #parser = new FrameParser(MAX_LIVE_BYTES);
  readonly #queries = new Map<number, SubscribedQuery>();
  /** The queries whose next result was requested, but must wait for log entries to be applied or for the client to read. */
  readonly #deferredQueries = new Set<SubscribedQuery>();
  readonly #cleanups: (() => void)[];
  #isClosed = false;

  /** Validates the request, and returns a factory that must be called immediately with the connection. Throws SqlError. */
  static prepare(
    node: GatewayNode,
    { user, peer }: Requester,
    { action, name }: LiveRequest,
    handshake: HandshakeOptions,
  ): (connection: Connection) => LiveSender {
    if (action !== liveAction.open) throw new SqlError(SQLITE_MISUSE, 'the first LIVE request must open a database');
    if (node.feeds === undefined) throw new SqlError(SQLITE_READONLY, 'a restore point has no live queries');
    const problem = nameError(name);
    if (problem !== undefined) throw new SqlError(SQLITE_CANTOPEN, problem);
    const rejection = node.feeds.admissionError(user);
    if (rejection !== undefined) throw rejection;
    const session = node.engine.open(bytesToKey(name), HANDSHAKE_OPTIONS, user, peer);
    return connection => new LiveSender(connection, node, user, session, handshake);
  }

  private constructor(
    connection: Connection,
    node: GatewayNode,
    user: string,
    session: Session,
    handshake: HandshakeOptions,
  ) {
    this.#out = new OutboundStream(connection, node.engine, () => this.close());
    this.#node = node;
    this.#user = user;
    this.#databaseKey = session.client.database.key;
    this.#session = session;
    this.#handshake = handshake;
    const removeHeartbeat = node.feeds!.addHeartbeatStream(user, {
      heartbeat: () => this.#sendHeartbeat(),
      end: error => this.#endWithError(error),
    });
    this.#cleanups = [removeHeartbeat, node.addLocalReader(), node.whenApplied(() => this.#resumeDeferred())];
    this.#respond(0, 0, '', NO_ROWS);
  }

  received(bytes: Uint8Array): void {
    if (this.#isClosed) return;
    this.#parser.push(bytes);
    try {
      for (let frame = this.#parser.next(); frame !== undefined && !this.#isClosed; frame = this.#parser.next()) {
        const request = decodeRequest(frame.type, frame.schema, frame.body);
        if (request.kind !== 'live') throw new DecodeError('only LIVE may follow LIVE', 0);
        this.#handle(request);
      }
    } catch (error) {
      if (!(error instanceof DecodeError || error instanceof MessageTooLargeError)) throw error;
      this.#endWithError(new SqlError(SQLITE_MISUSE, `invalid LIVE request: ${error.message}`));
    }
    if (!this.#isClosed && this.#out.isFull) this.#out.connection.pause();
  }

  /** Handles a LIVE request. Unknown ids are ignored, because the request may refer to a query that has just failed. */
  #handle(request: LiveRequest): void {
    const { action, id } = request;
    const query = this.#queries.get(id);
    if (action === liveAction.subscribe && query === undefined && id > 0) this.#subscribe(request);
    else if (action !== liveAction.next && action !== liveAction.end) {
      throw new DecodeError(`action ${action} is not possible for the id ${id}`, 0);
    } else if (query === undefined) return;
    else if (action === liveAction.next) this.#requestNext(query);
    else this.#remove(id);
  }

  #subscribe({ id, after, digest, sql, parameters }: LiveRequest): void {
    if (!this.#isPermitted()) return;
    if (digest.length > 100) throw new DecodeError('the digest is too long', 0);
    const token = parseToken(after);
    if (token === undefined && after !== '') throw new DecodeError('the position is not a read token', 0);
    const query: SubscribedQuery = {
      user: this.#user,
      digest,
      after: token === undefined || isFromOtherCluster(token, this.#node.clusterId()) ? 0 : token.index,
      sinceMs: this.#node.engine.clock.monotonicMs(),
      subscription: undefined,
      changed: (rows, changed) => this.#sendResult(id, query, rows, changed),
      failed: error => this.#sendFailure(id, this.#missingDatabaseError() ?? error),
    };
    const text = { sql, strictNames: this.#handshake.strictNames };
    const { database } = this.#session.client;
    const subscription = catchSqlError(() =>
      this.#node.engine.liveQueries.subscribe(database, text, parameters, query),
    );
    if (subscription instanceof SqlError) return this.#sendFailure(id, subscription);
    query.subscription = subscription;
    this.#queries.set(id, query);
    this.#requestNext(query);
  }

  #requestNext(query: SubscribedQuery): void {
    if (this.#out.isFull || this.#node.appliedIndex() < query.after) this.#deferredQueries.add(query);
    else query.subscription!.next();
  }

  #resumeDeferred(): void {
    for (const query of this.#deferredQueries) {
      if (this.#out.isFull) return;
      if (this.#node.appliedIndex() < query.after) continue;
      this.#deferredQueries.delete(query);
      query.subscription!.next();
    }
  }

  #sendResult(id: number, query: SubscribedQuery, rows: Uint8Array, digest: string): void {
    if (!this.#isPermitted()) return;
    const missing = this.#missingDatabaseError();
    if (missing !== undefined) return this.#sendFailure(id, missing);
    if (this.#out.isFull) return void this.#deferredQueries.add(query);
    const error = catchSqlError(() => this.#node.engine.unread.admit(rows.length));
    if (error instanceof SqlError) return this.#sendFailure(id, error);
    query.digest = digest;
    this.#respond(id, 0, digest, rows);
  }

  /** Returns an error if the database was deleted. Its queries would otherwise fail with "no such table". */
  #missingDatabaseError(): SqlError | undefined {
    const { database } = this.#session.client;
    const isMissing = this.#handshake.mustExist === true && database.committedBytes === 0;
    return isMissing ? missingDatabase(decodeUtf8(database.name)) : undefined;
  }

  #sendFailure(id: number, { code, message }: SqlError): void {
    this.#remove(id);
    if (this.#isPermitted()) this.#respond(id, code, message.replaceAll('\0', ''), NO_ROWS);
  }

  #remove(id: number): void {
    const query = this.#queries.get(id);
    if (query === undefined) return;
    this.#queries.delete(id);
    this.#deferredQueries.delete(query);
    query.subscription!.close();
  }

  #respond(id: number, code: number, text: string, rows: Uint8Array): void {
    const position = formatToken(this.#node.clusterId(), this.#node.appliedIndex());
    this.#out.send({ kind: 'live', id, code, text, position, rows }, rows.length);
    this.#out.countUnread();
  }

  /** Returns whether the client may still read the database. If not, ends the connection. */
  #isPermitted(): boolean {
    const rejection = this.#node.engine.permissions.refusal(this.#user, this.#databaseKey, 'read');
    if (rejection !== undefined || this.#session.isClosed) this.#endWithError(rejection ?? notLeader());
    return !this.#isClosed;
  }

  #sendHeartbeat(): void {
    if (!this.#isPermitted() || this.#out.isFull) return;
    this.#out.send(undefined);
    try {
      for (const query of this.#deferredQueries)
        if (this.#node.feeds!.awaitedEntries.isLost(query.after, query.sinceMs)) query.after = 0;
    } catch (error) {
      if (!(error instanceof SqlError)) throw error;
      return this.#endWithError(error);
    }
    this.#resumeDeferred();
  }

  drained(): void {
    if (this.#isClosed) return;
    this.#out.unread.set(0);
    this.#out.connection.resume();
    this.#resumeDeferred();
  }

  #endWithError(error: SqlError): void {
    if (this.#isClosed) return;
    this.#stop(error);
    this.#out.end(error);
  }

  close(): void {
    this.#stop(notLeader());
    this.#out.close();
  }

  #stop(error: SqlError): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    for (const id of this.#queries.keys()) this.#remove(id);
    for (const end of this.#cleanups) end();
    this.#session.terminate(error);
  }
}
