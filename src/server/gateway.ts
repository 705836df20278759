/**
 * Serves one client connection: answers its requests in order, one at a time (wire spec section 1.6 and sections 3 to
 * 5). Where versions of dqlite differ, it does what 1.18.6 does.
 *
 * Further requests wait in the connection, with two exceptions:
 * - An INTERRUPT directly behind the running request stops rows that are being sent, or a write that waits for the lock.
 *   Then only the INTERRUPT is answered.
 * - While a complete answer to a read waits for its confirmation, the queries behind it run (`outlet.ts`).
 */

import { DecodeError } from '../lib/bytes.ts';
import {
  DQLITE_PARSE,
  SQLITE_BUSY,
  SQLITE_CANTOPEN,
  SQLITE_ERROR,
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_TOOBIG,
} from '../lib/sqlite-codes.ts';
import {
  bytesKey,
  nameDefect,
  executionRequest,
  noDatabase,
  noStatement,
  SqliteError,
  type Answer,
  type RowSource,
  type Session,
} from '../engine/index.ts';
import {
  decodeRequest,
  encodeResponse,
  requestType,
  UnsupportedRequestError,
  writeEmpty,
  writeFailure,
  writeResult,
  type Frame,
  type Request,
} from '../protocol/client/index.ts';
import { CopySender } from './copy-sender.ts';
import { answerDriverRequest } from './driver-requests.ts';
import { DumpStream, type PieceSource } from './dump.ts';
import { agree, type Agreement } from './features.ts';
import type { GatewayNode, Requester } from './gateway-node.ts';
import { answerNodeRequest } from './node-requests.ts';
import { Outlet, type HeldAnswer } from './outlet.ts';
import { prepareRefusal } from './prepare-refusal.ts';
import { FileReceiver } from './receiver.ts';
import type { ClientStream } from './stream.ts';

/** Sent in the answer to CLIENT, as C dqlite does. Nothing enforces it. */
const HEARTBEAT_TIMEOUT_MS = 15_000;
/**
 * About how many bytes of rows or of a dump are produced at a time. Other connections have their turn before the next
 * piece.
 */
const PIECE_SIZE = 64 * 1024;
/** Larger pieces, which come from large rows, are refused if clients have too much to read already. */
const MAX_SMALL_PIECE = 2 * PIECE_SIZE;
/**
 * A client that has closed its sending side gets the rows of a read for so long. Most such clients are gone, and would
 * keep a thread for long reads busy.
 */
const HALF_CLOSED_MS = 5000;
/** Limit of requests served for one client before other connections have their turn. */
const REQUESTS_PER_TURN = 100;
/** The longest time of a timer. */
const MAX_TIME_MS = 2 ** 31 - 1;

export class Gateway implements Answer {
  readonly #inbound: ClientStream;
  readonly #node: GatewayNode;
  readonly #legacy: boolean;
  readonly #requester: Requester;
  /** What was agreed upon with the client. The dialect applies to databases that it opens from now on. */
  #agreement: Omit<Agreement, 'granted'>;
  /** Must be called when a client that may read this node's copy has gone. */
  #readerGone: (() => void) | undefined = undefined;
  #session: Session | undefined = undefined;
  /** The name of the database that the client opened last, as a byte string. */
  #key: string | undefined = undefined;
  /** Takes the SQLite file that the client sends. */
  readonly #receiver: FileReceiver;
  /** The answer that is being sent piece by piece. */
  #source: PieceSource | undefined = undefined;
  readonly #outlet: Outlet;
  /** While the complete answer to a read waits for its confirmation: lets the outlet hold it, and ends the request. */
  #setAside: (() => void) | undefined = undefined;
  /** The running request, for answers that depend on it. */
  #request: Request | undefined = undefined;
  #busy = false;
  #processing = false;
  #clientEnded = false;
  #gone = false;
  #isLeaving = false;
  /** The last answer to LEADER named this node, so the client expects the leader's data. */
  #hasClaimedToLead = false;

  constructor(inbound: ClientStream, node: GatewayNode, legacy: boolean, requester: Requester) {
    this.#requester = requester;
    this.#inbound = inbound;
    this.#node = node;
    this.#legacy = legacy;
    this.#outlet = new Outlet(inbound, node.engine, node.writer, () => {
      if (this.#outlet.isCongested) this.drained();
      else if (!this.#busy) this.#process();
    });
    this.#receiver = new FileReceiver(node.engine, requester.user);
    const dialect = { storedValues: false, strictNames: !node.doubleQuotedStrings };
    this.#agreement = { dialect, statesKeptRows: false, hasLockTimeout: false };
  }

  // --- Events of the connection ---------------------------------------------------------------------------------

  readable(): void {
    if (!this.#busy) this.#process();
    else if (!this.#runAhead()) this.#lookForInterrupt();
  }

  drained(): void {
    if (!this.#outlet.isCongested) return;
    this.#outlet.isCongested = false;
    this.#outlet.countUnread(0);
    if (this.#source === undefined) this.#next();
    else this.#sendPiece(this.#source);
  }

  ended(): void {
    this.#clientEnded = true;
    this.#session?.withdraw();
    this.#process();
    if (this.#busy && !this.#gone) this.#node.clock.setTimer(HALF_CLOSED_MS, () => this.#session?.endResult());
  }

  closed(): void {
    this.#gone = true;
    this.#outlet.close();
    const source = this.#source;
    this.#source = undefined;
    source?.close();
    this.#receiver.close();
    this.#readerGone?.();
    this.#session?.forget(noDatabase());
  }

  leave(): void {
    this.#isLeaving = true;
    this.#process();
  }

  refused(message: string): void {
    if (this.#outlet.holdsAnswers) return this.#inbound.drop();
    this.#finishWith(SQLITE_TOOBIG, message);
  }

  #finishWith(code: number, message: string): void {
    writeFailure(this.#node.writer, code, message);
    this.#inbound.send(this.#node.writer);
    this.#inbound.finish();
  }

  // --- Requests -------------------------------------------------------------------------------------------------

  /** Serves requests until one cannot be answered at once. */
  #process(): void {
    if (this.#processing) return;
    this.#processing = true;
    for (let served = 0; !this.#busy && !this.#gone && (!this.#outlet.holdsAnswers || this.#mayRunAhead()); served++) {
      if (served === REQUESTS_PER_TURN) {
        this.#processing = false;
        this.#node.clock.defer(() => this.#process());
        return;
      }
      const frame = this.#inbound.next();
      if (frame === undefined) break;
      this.#setBusy(true);
      this.#serve(frame);
    }
    this.#processing = false;
    if (this.#busy) this.#lookForInterrupt();
    else if (this.#gone || this.#outlet.holdsAnswers) return;
    else if (this.#clientEnded) this.#inbound.finish();
    // A client that has sent a request meanwhile takes this for the answer, and knows that the request had no effect. One
    // that writes in a transaction may finish it.
    else if (this.#isLeaving && this.#session?.ownsWriteLock !== true)
      this.#finishWith(SQLITE_IOERR_NOT_LEADER, 'this node is shutting down');
  }

  /** Whether the next request is a query that may run although answers are held. */
  #mayRunAhead(): boolean {
    if (!this.#outlet.mayHoldMore) return false;
    const type = this.#inbound.peek()?.type;
    return type === requestType.query || type === requestType.querySql;
  }

  /** Runs the next request if it is a query, and the running one waits only for its confirmation. */
  #runAhead(): boolean {
    if (this.#setAside === undefined || !this.#mayRunAhead()) return false;
    this.#setAside();
    this.#next();
    return true;
  }

  #setBusy(busy: boolean): void {
    this.#busy = busy;
    this.#inbound.busy = busy;
  }

  #serve(frame: Frame): void {
    if (frame.body.length === 0) {
      this.#answerFailure(DQLITE_PARSE, 'a request must have a body');
      return;
    }
    let request: Request;
    try {
      request = decodeRequest(frame.type, frame.schema, frame.body);
    } catch (error) {
      if (error instanceof UnsupportedRequestError) this.#answerFailure(error.failure.code, error.failure.message);
      else if (error instanceof DecodeError) this.#inbound.drop();
      else throw error;
      return;
    }
    this.#request = request;
    this.#dispatch(request);
  }

  #dispatch(request: Request): void {
    const node = this.#node;
    switch (request.kind) {
      case 'client': {
        node.greeted(request.id);
        const agreement = agree(request.id, request.features, node.clusterId());
        if (agreement !== undefined) this.#agreement = agreement;
        if (agreement?.dialect.isLocal === true) this.#readerGone ??= node.readerCame();
        const { features, cluster } = agreement?.granted ?? {};
        encodeResponse(node.writer, { kind: 'welcome', heartbeatTimeoutMs: HEARTBEAT_TIMEOUT_MS, features, cluster });
        return this.#sendAnswer();
      }
      case 'open':
        return this.#whenServing(() => this.#attempt(() => this.#open(request)));
      case 'prepare':
      case 'execSql':
      case 'querySql':
      case 'exec':
      case 'query':
        return this.#whenServing(() => this.#execute(request));
      case 'finalize':
        return this.#attempt(() => this.#finalize(request.database, request.statement));
      case 'interrupt':
        return this.#answerEmpty();
      case 'connect':
        return this.#inbound.takeOver(connection =>
          node.peerConnected(connection, { id: request.id, address: request.address }, request.cluster),
        );
      case 'http':
        return this.#inbound.takeOver(connection => node.httpConnected(connection));
      case 'dump':
        return this.#dump(request.name);
      case 'upload':
        return this.#whenServing(() => this.#attempt(() => this.#receive(request)));
      case 'changes':
        return this.#whenServing(() => this.#attempt(() => this.#shipPages(request)));
      case 'session':
      case 'tag':
      case 'outcome':
        return this.#whenServing(() => this.#answerDriver(request));
      case 'follow':
        return this.#attempt(() => this.#inbound.takeOver(CopySender.prepare(node, this.#requester, request)));
      case 'heartbeat':
        // Never reached: `decodeRequest` refuses this request.
        return this.#answerFailure(DQLITE_PARSE, 'unrecognized request type');
      case 'readIndex':
        if (this.#answerIndexUnderLock(request.id)) return;
        break;
      case 'leader':
        this.#hasClaimedToLead = node.leader()?.id === node.id;
        break;
      default:
    }
    return answerNodeRequest(request, node, this.#requester, this.#legacy, () => this.#sendAnswer());
  }

  /**
   * Answers READINDEX for a transaction that holds the write lock on a committed version. This needs no confirmation of
   * leadership: the transaction's reads and its COMMIT have their own. Returns false for any other READINDEX.
   */
  #answerIndexUnderLock(member: bigint): boolean {
    const node = this.#node;
    const session = this.#openSession();
    if (session?.ownsWriteLock !== true || session.client.database.hasUncommitted) return false;
    if (!node.getsData(member)) return false;
    const index = node.commitIndex();
    // Version 0.3.0 does not wait for the index while its own node believes that it leads.
    if (node.knowsThisLeader(member)) session.client.assumedBase = index;
    encodeResponse(node.writer, { kind: 'readIndex', index });
    this.#sendAnswer();
    return true;
  }

  /** Any member sends its own copy. But a client that came for the leader must not get the data of a deposed one. */
  #dump(name: Uint8Array): void {
    const { engine } = this.#node;
    const send = (refusal?: SqliteError): void => {
      if (this.#gone) return;
      if (refusal !== undefined) return this.failed(refusal);
      this.#attempt(() => {
        this.#source = DumpStream.of(engine, name, this.#requester.user);
        this.#sendPiece(this.#source);
      });
    };
    if (this.#hasClaimedToLead) engine.whenReady(() => engine.whenSendable(send));
    else send();
  }

  /** Runs `work`. If it throws SqliteError, that is the answer. */
  #attempt(work: () => void): void {
    try {
      work();
    } catch (error) {
      if (!(error instanceof SqliteError)) throw error;
      this.failed(error);
    }
  }

  /**
   * Runs `work` if this node leads, otherwise refuses the request. A new leader first waits until it is ready. For a
   * client with local reads, it is enough that this node has data.
   */
  #whenServing(work: () => void): void {
    const { engine } = this.#node;
    if (this.#agreement.dialect.isLocal === true) {
      if (this.#node.getsData(this.#node.id)) return engine.whenReadable(() => this.#gone || work());
      return this.#answerFailure(SQLITE_IOERR_NOT_LEADER, 'this node holds no data');
    }
    if (engine.isReady) return work();
    engine.whenReady(() => {
      if (this.#gone) return;
      const refusal = engine.refusal();
      if (refusal === undefined) work();
      else this.failed(refusal);
    });
  }

  #open({ name, flags }: Extract<Request, { kind: 'open' }>): void {
    if (this.#openSession() !== undefined) {
      return this.#answerFailure(SQLITE_BUSY, 'a database for this connection is already open');
    }
    const defect = nameDefect(name);
    if (defect !== undefined) return this.#answerFailure(SQLITE_CANTOPEN, defect);
    this.#key = bytesKey(name);
    const { user, peer } = this.#requester;
    this.#session = this.#node.engine.open(this.#key, this.#agreement.dialect, user, peer);
    if (this.#agreement.hasLockTimeout) this.#session.client.lockTimeoutMs = Math.min(Number(flags), MAX_TIME_MS);
    encodeResponse(this.#node.writer, { kind: 'db', database: 0 });
    return this.#sendAnswer();
  }

  /**
   * Returns the session. Returns undefined if there is none, or if the server has closed it, for instance when it lost
   * leadership. Then the client must send OPEN again.
   */
  #openSession(): Session | undefined {
    if (this.#session?.isClosed === true) this.#session = undefined;
    return this.#session;
  }

  #execute(request: Extract<Request, { kind: 'prepare' | 'exec' | 'query' | 'execSql' | 'querySql' }>): void {
    const session = request.database === 0 ? this.#openSession() : undefined;
    if (session === undefined) return this.failed(this.#node.engine.rights.whyClosed(this.#requester.user, this.#key));
    switch (request.kind) {
      case 'exec':
      case 'query': {
        const prepared = session.prepared(request.statement);
        if (prepared === undefined) return this.failed(noStatement());
        return session.execute(executionRequest(prepared, request.kind, request.parameters), this);
      }
      case 'execSql':
      case 'querySql': {
        const { sql, parameters } = request;
        const mode = request.kind === 'execSql' ? 'script' : 'query';
        return session.execute(executionRequest(session.text(sql), mode, parameters), this);
      }
      case 'prepare': {
        const refusal = prepareRefusal(this.#node.engine, session, request.sql.length);
        if (refusal !== undefined) return this.#answerFailure(SQLITE_ERROR, refusal);
        const text = session.text(request.sql);
        const mayHaveTail = request.schema === 1;
        return session.execute(executionRequest(text, 'prepare', undefined, { mayHaveTail }), this);
      }
    }
  }

  #finalize(database: number, statement: number): void {
    const session = database === 0 ? this.#openSession() : undefined;
    if (session === undefined) return this.failed(noDatabase());
    session.finalize(statement);
    return this.#answerEmpty();
  }

  #shipPages(request: Extract<Request, { kind: 'changes' }>): void {
    const session = request.database === 0 ? this.#openSession() : undefined;
    if (session === undefined) throw noDatabase();
    session.shipPages(request, this.#node.commitIndex());
    this.#answerEmpty();
  }

  #answerDriver(request: Parameters<typeof answerDriverRequest>[0]): void {
    const session = this.#openSession();
    if (session === undefined || session.isLocal) return this.failed(noDatabase());
    answerDriverRequest(request, session, this.#node, response => {
      if (response instanceof SqliteError) return this.failed(response);
      encodeResponse(this.#node.writer, response);
      this.#sendAnswer();
    });
  }

  #receive(piece: Extract<Request, { kind: 'upload' }>): void {
    this.#receiver.add(piece, error => (error === undefined ? this.#answerEmpty() : this.failed(error)));
  }

  // --- Answers --------------------------------------------------------------------------------------------------

  prepared(parameterCount: number, tail: number): void {
    const request = this.#request;
    const session = this.#openSession();
    if (request?.kind !== 'prepare') return;
    if (session === undefined) return this.failed(noDatabase());
    // Copy the text: a view would keep all bytes that arrived with it in memory.
    const sql = new Uint8Array(request.sql.subarray(0, tail));
    const statement = session.addPrepared(session.text(sql));
    const tailOffset = request.schema === 1 ? tail : undefined;
    encodeResponse(this.#node.writer, { kind: 'stmt', database: 0, statement, parameterCount, tailOffset });
    this.#sendAnswer();
  }

  result(lastInsertId: bigint, changes: number, newRowids?: readonly bigint[]): void {
    writeResult(this.#node.writer, lastInsertId, changes, newRowids);
    this.#sendAnswer();
  }

  failed(error: SqliteError): void {
    writeFailure(this.#node.writer, error.code, error.message, error.keptRows && this.#agreement.statesKeptRows);
    this.#sendAnswer();
  }

  rows(source: RowSource): void {
    if (this.#gone) return source.close();
    const { writer } = this.#node;
    this.#source = source;
    const done = this.#fill(source);
    // The writer belongs to all connections, so a first piece that must wait is copied.
    let first: Uint8Array | undefined = undefined;
    let held: HeldAnswer | undefined = undefined;
    let isSendable = false;
    source.whenSendable(error => {
      isSendable = true;
      if (held !== undefined) return this.#gone || this.#outlet.release(held, error);
      this.#outlet.countUnread(0);
      if (this.#source !== source) return; // interrupted, or the client has gone
      this.#setAside = undefined;
      if (error !== undefined) {
        writer.clear();
        this.#source = undefined;
        source.close();
        this.failed(error);
        return;
      }
      if (first !== undefined) writer.raw(first);
      this.#pieceReady(source, done);
    });
    if (isSendable) return;
    const bytes = writer.copy();
    first = bytes;
    writer.clear();
    if (bytes.length > MAX_SMALL_PIECE) return this.#outlet.countUnread(bytes.length);
    if (!done || !source.mayStop) return;
    this.#setAside = () => {
      this.#setAside = undefined;
      this.#source = undefined;
      held = this.#outlet.hold(bytes, false);
      source.close();
    };
    this.#runAhead();
  }

  /**
   * Writes the next piece of an answer to the writer; after an error, a FAILURE. Returns whether it was the last piece.
   */
  #fill(source: PieceSource): boolean {
    const { writer } = this.#node;
    try {
      const isComplete = source.fill(writer, PIECE_SIZE);
      if (writer.offset > MAX_SMALL_PIECE && source.mayStop) this.#outlet.admit();
      return isComplete;
    } catch (error) {
      if (!(error instanceof SqliteError)) throw error;
      if (source.mayStop) writeFailure(writer, error.code, error.message);
      else this.#inbound.drop();
      return true;
    }
  }

  #sendPiece(source: PieceSource): void {
    if (this.#source === source) this.#pieceReady(source, this.#fill(source));
  }

  /**
   * Sends the piece in the writer. Produces the next one after other connections have had their turn, or at `drained`
   * if too many bytes are pending.
   */
  #pieceReady(source: PieceSource, done: boolean): void {
    this.#outlet.send();
    if (done) {
      this.#source = undefined;
      source.close();
      return this.#sendAnswer();
    }
    // Rows that wait behind held answers would fill the memory.
    if (this.#outlet.holdsAnswers) this.#outlet.isCongested = true;
    if (this.#outlet.mustWait() || this.#outlet.isCongested) return;
    if (source.whenMore === undefined) this.#node.clock.defer(() => this.#sendPiece(source));
    else source.whenMore(() => this.#sendPiece(source));
  }

  #answerEmpty(): void {
    writeEmpty(this.#node.writer);
    this.#sendAnswer();
  }

  #answerFailure(code: number, message: string): void {
    writeFailure(this.#node.writer, code, message);
    this.#sendAnswer();
  }

  /** Sends what is still in the writer, which ends the answer. Then serves the next request. */
  #sendAnswer(): void {
    const { writer } = this.#node;
    if (this.#gone) {
      writer.clear();
      return;
    }
    this.#outlet.send();
    this.#request = undefined;
    // Serve no more requests of a client that does not read. Its answers would fill the memory.
    if (!this.#outlet.mustWait()) this.#next();
  }

  #next(): void {
    this.#setBusy(false);
    this.#inbound.regulate();
    this.#process();
  }

  /** If the next message is an INTERRUPT, stops the running request, if that is possible. */
  #lookForInterrupt(): void {
    if (this.#inbound.peek()?.type !== requestType.interrupt) return;
    this.#setAside = undefined;
    const source = this.#source;
    if (source !== undefined) {
      if (!source.mayStop) return;
      this.#source = undefined;
      this.#outlet.isCongested = false;
      source.close();
    } else if (this.#session?.interrupt() !== 'stopped') {
      return;
    }
    // `#process` answers the INTERRUPT with EMPTY. The stopped request gets no other answer.
    this.#setBusy(false);
    this.#process();
  }
}
