/** Serves direct and forwarded HTTP requests. The first path segment names the database, and the rest selects the endpoint. */

import http, { type IncomingMessage } from 'node:http';
import { performance } from 'node:perf_hooks';
import type { Duplex } from 'node:stream';
import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { messageOf } from '../../base/lib/errors.ts';
import { toJson } from '../../base/lib/json.ts';
import type { ClusterStatus } from '../../client/cluster/index.ts';
import { nameError, noDatabaseError } from '../../core/engine/index.ts';
import type { ChangeFeeds } from '../../core/feed/index.ts';
import type { Connection, Logger } from '../../base/host/types.ts';
import type { ProtocolHandler } from '../../core/server/index.ts';
import { CatchUpCheck, type CheckedNode } from '../report/catch-up.ts';
import { mayReadDetails } from '../report/redaction.ts';
import { forwardedUser, peerOf, type HttpAuthenticator } from './access.ts';
import { withJsonBody, HttpMemoryBudget } from './body.ts';
import { BufferedOutput } from './buffered.ts';
import { ConnectionStream } from './forwarding/connection-stream.ts';
import {
  pathSegments,
  rejectUpgrade,
  sendFailure,
  sendJson,
  sendText,
  trackLostPragma,
  type HttpExchange,
} from './exchange.ts';
import { HttpFailure, failureOf, LeaderLost, MisdirectedRequest } from './failure.ts';
import { receiveFile, sendFile } from './admin/files.ts';
import { serveCursor, servePipeline, singleRequestHandler, type StreamHolder } from './hrana/pipeline.ts';
import { HranaStream, databaseKey } from './hrana/requests.ts';
import type { StreamLoss } from './hrana/loss.ts';
import { LeaderRouter, NO_BODY } from './forwarding/leadership.ts';
import { LostPragmas } from './lost-pragmas.ts';
import { streamChanges } from './plain/changes.ts';
import { idempotencyKeyOf, runIdempotently, type SqlRoute } from './plain/once.ts';
import { FollowerReads, wantsLocalRead, type FollowerNode } from './follower-reads.ts';
import { AdminRoutes, type AdminNode } from './admin/routes.ts';
import { handleHistory, type HistoryReader } from './admin/point-in-time.ts';
import { JsonSqlRunner } from './plain/requests.ts';
import {
  beginsOrEndsTransaction,
  mayReadLocally,
  isReadOnlyContinuation,
  isReadOnlyRequest,
  runsSql,
} from './forwarding/repeatable.ts';
import { allowsWrites, RowsRoute } from './plain/rows.ts';
import { probeOf, Probes, type ProbedNode } from './probes.ts';
import { stringField, type JsonFields } from './shape.ts';
import { HranaSocketServer } from './hrana/sockets.ts';
import {
  batonNodeId,
  followsFailedCommit,
  remoteStreamLoss,
  StreamRegistry,
  type IssuedBaton,
} from './hrana/streams.ts';
import type { SqlHost } from './statement.ts';
import { TimeSlicer } from './time-slicer.ts';

/** What the HTTP endpoint needs from the node. */
export interface HttpNode extends AdminNode, FollowerNode, ProbedNode, CheckedNode {
  readonly logger: Logger;
  /** Runs historical queries. Undefined if the node has no archive. */
  readonly historyReader: HistoryReader | undefined;
  /** Returns the metrics of this node in Prometheus' text format. */
  metrics(process: ProcessMetrics): Promise<string>;
  /** Resolves with the state of the whole cluster, with and without the text that can name a database. */
  status(): Promise<{ readonly full: ClusterStatus; readonly redacted: ClusterStatus }>;
  readonly feeds: ChangeFeeds;
}

const HRANA_VERSIONS = ['v2', 'v3'];

/** Whether the cluster is known not to enforce permissions. */
const isUnrestricted = ({ leader, rights }: ClusterStatus): boolean =>
  leader !== undefined && !rights.isOn && rights.hasLimitedClients !== true;

export class HttpService {
  readonly sockets: HranaSocketServer;
  readonly #node: HttpNode;
  readonly #baseUrl: string | undefined;
  readonly #streams: StreamRegistry;
  readonly #memory: HttpMemoryBudget;
  readonly #router: LeaderRouter;
  /** Parses the requests that other members forward. */
  readonly #forwardedServer: http.Server;
  readonly #forwardedStreams = new Set<ConnectionStream>();
  readonly #feedClients = new Set<HttpExchange>();
  readonly #adminRoutes: AdminRoutes;
  readonly #probes: Probes;
  readonly #fetchStatus: HttpNode['status'];
  readonly #followerReads: FollowerReads;
  readonly #lostPragmas: LostPragmas;
  readonly #sqlHost: SqlHost;
  readonly #rowsRoute: RowsRoute;

  /** `baseUrl` is the public URL of this node, if one is configured. */
  constructor(node: HttpNode, baseUrl: string | undefined) {
    this.#node = node;
    this.#baseUrl = baseUrl;
    this.#streams = new StreamRegistry(node.id, node.clock);
    this.#memory = new HttpMemoryBudget(node.clock);
    this.#router = new LeaderRouter(node);
    this.#adminRoutes = new AdminRoutes(node, this.#router, this.#memory);
    const catchUp = new CatchUpCheck(node);
    this.#probes = new Probes(
      node,
      this.#router,
      coalesceCalls(() => catchUp.run()),
    );
    this.#fetchStatus = coalesceCalls(() => node.status());
    this.#followerReads = new FollowerReads(node);
    this.#lostPragmas = new LostPragmas(node.clock);
    this.#sqlHost = {
      engine: node.engine,
      clock: node.clock,
      openSession: (key, options, user, peer) => {
        const session = node.engine.open(key, { storedValues: true, strictNames: true, ...options }, user, peer);
        session.client.dropTableGuard = this.#lostPragmas.of(user, key);
        return session;
      },
    };
    this.#rowsRoute = new RowsRoute(this.#sqlHost);
    this.#forwardedServer = http.createServer({ requestTimeout: 0 }, (request, response) => {
      void this.serve({ request, response, user: forwardedUser(request, node.engine.permissions), isForwarded: true });
    });
    this.#forwardedServer.on('upgrade', (request, socket, head) => this.upgrade(request, socket, head));
    this.sockets = new HranaSocketServer({
      ...this.#sqlHost,
      memory: this.#memory,
      net: node.net,
      engine: node.engine,
      logInternalError: error => node.logger.error({ error: messageOf(error) }, 'a WebSocket request failed'),
    });
    node.engine.stepDownListeners.add(this.sockets.closeServed);
  }

  /** Takes over a connection on which another member forwards HTTP requests. */
  accept(connection: Connection): ProtocolHandler {
    const stream = new ConnectionStream();
    stream.attach(connection);
    this.#forwardedStreams.add(stream);
    stream.on('error', () => {}); // A 'close' event follows.
    stream.on('close', () => this.#forwardedStreams.delete(stream));
    this.#forwardedServer.emit('connection', stream);
    const { received, drained, ended } = stream.handlers;
    return { received, drained, close: ended };
  }

  close(): void {
    this.#node.engine.stepDownListeners.delete(this.sockets.closeServed);
    this.#streams.close();
    this.sockets.close();
    this.#router.close();
    this.#followerReads.close();
    for (const stream of this.#forwardedStreams) stream.destroy();
  }

  /** Opens a WebSocket. `access` is undefined if another member has forwarded the request and checked the client. */
  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer, access?: HttpAuthenticator): void {
    socket.on('error', () => {}); // A 'close' event follows.
    try {
      const [database = ''] = pathSegments(request.url ?? '/');
      checkDatabaseName(database);
      const target = (): ReturnType<LeaderRouter['findLeader']> => this.#router.findLeader(access === undefined);
      this.sockets.upgrade(request, socket, head, { database: databaseKey(database), access, target });
    } catch (error) {
      rejectUpgrade(socket, failureOf(error));
    }
  }

  /** Serves a request, or responds with an error. Never rejects. */
  async serve(client: Omit<HttpExchange, 'readToken'>): Promise<void> {
    const exchange: HttpExchange = { ...client, readToken: () => this.#followerReads.token };
    const { request, response } = exchange;
    try {
      await this.#route(exchange);
    } catch (error) {
      if (response.destroyed) return;
      let failure: HttpFailure;
      try {
        failure = failureOf(error);
      } catch {
        this.#node.logger.error({ error: messageOf(error), url: request.url }, 'an HTTP request failed');
        failure = new HttpFailure('INTERNAL', "internal error: see the node's log", 500);
      }
      if (response.headersSent) response.destroy();
      else sendFailure(exchange, failure);
    }
  }

  async #route(exchange: HttpExchange): Promise<void> {
    const probe = probeOf(exchange.request);
    if (probe !== undefined) return this.#probes.serve(exchange, probe);
    const { method: sent = '', url = '/' } = exchange.request;
    // Route HEAD like GET. Node.js omits the response body.
    const method = sent === 'HEAD' ? 'GET' : sent;
    const [first = '', ...rest] = pathSegments(url);
    const { engine } = this.#node;
    const answered = rest.length === 0 ? this.#serveNodeRoute(exchange, method, first) : undefined;
    if (answered !== undefined) return answered;
    checkDatabaseName(first);
    trackLostPragma(exchange, this.#lostPragmas.of(exchange.user, databaseKey(first)));
    switch (`${method} ${rest.join('/')}`) {
      case 'GET v2':
      case 'GET v3':
        return sendText(exchange, 200, '');
      case 'POST v1/execute':
        return this.#serveHrana(exchange, first, 1, singleRequestHandler('execute'));
      case 'POST v1/batch':
        return this.#serveHrana(exchange, first, 1, singleRequestHandler('batch'));
      case 'POST v2/pipeline':
        return this.#serveHrana(exchange, first, 2, servePipeline);
      case 'POST v3/pipeline':
        return this.#serveHrana(exchange, first, 3, servePipeline);
      case 'POST v3/cursor':
        return this.#serveHrana(exchange, first, 3, serveCursor);
      case 'POST query':
        return this.#servePlainJson(exchange, first, 'query');
      case 'POST read':
        return this.#servePlainJson(exchange, first, 'query', true);
      case 'POST rows':
        return withJsonBody(exchange, this.#memory, ({ fields, json, body }) => {
          const runLocally = (): Promise<void> => this.#rowsRoute.serve(exchange, first, fields, json);
          const isRetryable = (): boolean => !allowsWrites(fields);
          return this.#router.run(exchange, { body, runLocally, isRetryable, isCancelable: true });
        });
      case 'POST past':
        return this.#serveHistory(exchange, first);
      case 'POST execute':
        return this.#servePlainJson(exchange, first, 'execute');
      case 'POST batch':
        return this.#servePlainJson(exchange, first, 'batch');
      case 'GET changes':
        return this.#serveChanges(exchange, first);
      case 'GET file':
        return this.#router.run(exchange, {
          ...NO_BODY,
          runLocally: () => sendFile(exchange, engine, databaseKey(first)),
        });
      case 'PUT file':
        return this.#router.run(exchange, {
          body: exchange.request,
          runLocally: () => receiveFile(exchange, engine, this.#memory, databaseKey(first)),
          isRetryable: () => false,
        });
      default:
        throw new HttpFailure('NOT_FOUND', `no route for ${sent} ${url}: see docs/reference/http-api.md`, 404);
    }
  }

  /** Serves a node-level or cluster-level request. Returns undefined for a database request. */
  #serveNodeRoute(exchange: HttpExchange, method: string, name: string): Promise<void> | undefined {
    const adminResponse = this.#adminRoutes.route(exchange, method, name);
    if (adminResponse !== undefined || method !== 'GET') return adminResponse;
    const send = async (text: string, type?: string): Promise<void> => sendText(exchange, 200, text, type);
    switch (name) {
      case 'metrics':
        return this.#node.metrics(processMetrics()).then(text => send(text, 'text/plain; version=0.0.4'));
      case 'status':
        return this.#serveStatus(exchange);
      default:
        return HRANA_VERSIONS.includes(name) ? send('') : undefined;
    }
  }

  async #serveStatus(exchange: HttpExchange): Promise<void> {
    const node = this.#node;
    const { full, redacted } = await this.#fetchStatus();
    const hasDetails = node.knowsPermissions()
      ? mayReadDetails(node.engine.permissions, exchange.user)
      : isUnrestricted(full);
    sendText(exchange, 200, toJson(hasDetails ? full : redacted), 'application/json');
  }

  #serveHistory(exchange: HttpExchange, database: string): Promise<void> {
    const { engine, historyReader } = this.#node;
    return withJsonBody(exchange, this.#memory, async ({ fields }) => {
      if (!this.#node.knowsPermissions() && !isUnrestricted((await this.#fetchStatus()).full))
        throw new HttpFailure(
          'NOT_READY',
          'a spare cannot check permissions: send the request to a voter or a standby',
          503,
        );
      await handleHistory(exchange, engine, historyReader, database, fields);
    });
  }

  // --- Hrana ----------------------------------------------------------------------------------------------------

  /** Serves a Hrana request on a new stream or on its baton's stream, forwarding it if another node holds that. */
  async #serveHrana(
    exchange: HttpExchange,
    database: string,
    version: number,
    serve: typeof servePipeline,
  ): Promise<void> {
    const { isForwarded, user } = exchange;
    const { engine, id } = this.#node;
    await withJsonBody(exchange, this.#memory, async ({ fields, body }) => {
      const serveOn = (stream: HranaStream): Promise<void> =>
        this.#withStream(exchange, stream, database, streamHolder => serve(exchange, stream, fields, streamHolder));
      const serveOnNew = (loss?: StreamLoss, isLocal = false): Promise<void> => {
        const [key, peer] = [databaseKey(database), peerOf(exchange.request, isForwarded)];
        const previous = { loss, hasFailedCommit: followsFailedCommit(fields['baton']) };
        const client = { user, peer, database: key, version, isLocal };
        return serveOn(new HranaStream({ memory: this.#memory, ...client, ...previous, ...this.#sqlHost }));
      };
      const atLeader = (loss?: StreamLoss): Promise<void> => {
        // If the lost stream had no state, replace it without reporting the loss.
        const runLocally = (): Promise<void> => serveOnNew(loss?.state === 'none' ? undefined : loss);
        return this.#router.run(exchange, { body, runLocally, isRetryable: () => isReadOnlyRequest(fields) });
      };
      if ((fields['baton'] ?? undefined) === undefined) {
        if (await this.#tryLocalRead(exchange, fields, () => serveOnNew(undefined, true))) return;
        return atLeader();
      }
      const baton = stringField(fields, 'baton');
      const holder = batonNodeId(baton);
      const address = holder === undefined ? undefined : this.#node.addressOf(holder);
      if (holder === id || isForwarded || address === undefined) {
        const found = await this.#streams.redeemBaton(
          baton,
          database,
          engine.permissions.limitsAnyClient ? user : undefined,
        );
        if (found instanceof HranaStream) {
          try {
            return await serveOn(found);
          } catch (error) {
            // Another node is the leader, and nothing was executed.
            if (!(error instanceof MisdirectedRequest) || isForwarded) throw error;
            return atLeader(found.loss);
          }
        }
        // Handle a reused baton on this node, because the leader does not know that the baton was already used.
        return found.wasBatonUsed && runsSql(fields) ? serveOnNew(found) : atLeader(found);
      }
      try {
        const isRead = (): boolean => isReadOnlyContinuation(fields) && !beginsOrEndsTransaction(fields);
        if (await this.#router.forward(exchange, address, body, undefined, isRead)) return;
      } catch (error) {
        if (!(error instanceof LeaderLost) || !isReadOnlyContinuation(fields)) throw error;
      }
      return atLeader(remoteStreamLoss(baton, `cannot reach ${address}, the node that holds the stream`, 502));
    });
  }

  /** Calls `serve`, and then closes the stream unless `serve` has kept it for the next request. */
  async #withStream(
    { response }: HttpExchange,
    stream: HranaStream,
    database: string,
    serve: (holder: StreamHolder) => Promise<void>,
  ): Promise<void> {
    let lease: IssuedBaton | undefined;
    const onClose = (): void => stream.onDisconnect();
    response.once('close', onClose);
    try {
      await serve({
        checkStreamLimit: () => this.#streams.checkStreamLimit(stream),
        issueBaton: (state, interrupt = () => {}) => {
          response.off('close', onClose);
          lease = this.#streams.issueBaton(stream, database, state, interrupt);
          return lease.baton;
        },
        slicer: new TimeSlicer(this.#node.clock),
        unread: this.#node.engine.unread,
        // Clients append `v2/pipeline` to the base URL.
        baseUrl: this.#baseUrl && new URL(`${encodeURIComponent(database)}/`, this.#baseUrl).href,
      });
    } finally {
      response.off('close', onClose);
      if (lease === undefined) stream.close();
      else lease.release();
    }
  }

  /** Serves a request from the local replica, if requested and possible. Resolves with true if it was served. */
  async #tryLocalRead(exchange: HttpExchange, fields: JsonFields, serve: () => Promise<void>): Promise<boolean> {
    const { isForwarded, request } = exchange;
    if (
      isForwarded ||
      !wantsLocalRead(request) ||
      !mayReadLocally(fields) ||
      !(await this.#followerReads.canServe(request))
    )
      return false;
    await new Promise<void>(resolve => this.#node.engine.whenReadable(resolve));
    try {
      await serve();
      return true;
    } catch (error) {
      if (error instanceof MisdirectedRequest) return false;
      throw error;
    }
  }

  // --- Plain requests -------------------------------------------------------------------------------------------

  /** Streams a change feed from this node's replica. The request is never forwarded. */
  #serveChanges(exchange: HttpExchange, database: string): Promise<void> {
    const { feeds, engine } = this.#node;
    this.#feedClients.add(exchange);
    return streamChanges(exchange, feeds, engine, database).finally(() => this.#feedClients.delete(exchange));
  }

  /** Disconnects the WebSockets and change feeds of clients whose token was revoked. */
  closeRevoked(access: HttpAuthenticator): void {
    this.sockets.closeRevoked(access);
    for (const { user, response } of this.#feedClients) if (!access.isStillValid(user)) response.destroy();
  }

  #servePlainJson(exchange: HttpExchange, database: string, endpoint: SqlRoute, isReader = false): Promise<void> {
    const { engine, clock } = this.#node;
    const { response, user } = exchange;
    return withJsonBody(exchange, this.#memory, async ({ fields, json, body }) => {
      const key = isReader ? undefined : idempotencyKeyOf(exchange.request, fields);
      const run = async (isLocal: boolean): Promise<void> => {
        const peer = peerOf(exchange.request, exchange.isForwarded);
        const session = this.#sqlHost.openSession(databaseKey(database), { isReader, isLocal }, user, peer);
        const onClose = (): void => session.disconnected();
        response.once('close', onClose);
        try {
          const output = BufferedOutput.for(exchange, engine.unread);
          const sql = new JsonSqlRunner(session, clock, json);
          if (key === undefined) await sql[endpoint](fields, output);
          else await runIdempotently(sql, { key, endpoint, fields, json, clock }, output);
          sendJson(exchange, output.writer);
        } finally {
          response.off('close', onClose);
          session.terminate(noDatabaseError());
        }
      };
      if (await this.#tryLocalRead(exchange, fields, () => run(true))) return;
      const isRetryable = (): boolean => isReader || key !== undefined || isReadOnlyRequest(fields);
      await this.#router.run(exchange, { body, runLocally: () => run(false), isRetryable, hasKey: key !== undefined });
    });
  }
}

/** Throws HttpFailure if this part of the path cannot be the name of a database. */
function checkDatabaseName(name: string): void {
  if (name === '' || /^v\d(?:-protobuf)?$/.test(name)) {
    const example = 'http://127.0.0.1:8081/app/';
    const message = `the URL has no database name: start the path with the name and a trailing slash, as in ${example}`;
    throw new HttpFailure('NO_DATABASE', message, 404);
  }
  const error = nameError(encodeUtf8(name));
  if (error !== undefined) throw new HttpFailure('NO_DATABASE', error, 404);
}

export interface ProcessMetrics {
  readonly residentBytes: number;
  readonly cpuSeconds: number;
  /** When the process started, in seconds since 1970. */
  readonly startSeconds: number;
}

function processMetrics(): ProcessMetrics {
  const { user, system } = process.cpuUsage();
  return {
    residentBytes: process.memoryUsage.rss(),
    cpuSeconds: (user + system) / 1e6,
    startSeconds: performance.timeOrigin / 1000,
  };
}

/**
 * Returns a function that coalesces calls to `call`. A caller never gets the result of a call that started before it asked, so
 * all callers that arrive during one call share the next one.
 */
export function coalesceCalls<T>(call: () => Promise<T>): () => Promise<T> {
  let running: Promise<unknown> = Promise.resolve();
  let waiting: Promise<T> | undefined;
  return () => {
    waiting ??= running.then(() => {
      const result = call();
      waiting = undefined;
      running = result.catch(() => {});
      return result;
    });
    return waiting;
  };
}
