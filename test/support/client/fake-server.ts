/** A scriptable server that speaks the wire protocol, to put a client into situations that are rare with a real server. */

import assert from 'node:assert/strict';
import { nodejsHost } from '../../../src/base/host/node.ts';
import type { Clock, Connection, ConnectionHandlers, Listener, Net } from '../../../src/base/host/types.ts';
import { encodeUtf8, ByteWriter } from '../../../src/base/lib/bytes.ts';
import { Multiplexer } from '../../../src/protocol/multiplex/index.ts';
import {
  decodeRequest,
  encodeResponse,
  feature,
  FrameParser,
  valueType,
  writeColumns,
  writeRow,
  writeRowsEnd,
  beginMessage,
  endMessage,
  responseType,
  type WireRequest,
  type WireResponse,
} from '../../../src/protocol/wire/index.ts';

/** How to handle a request: respond, stay silent, or close the connection. */
/** `endless`: sends rows as fast as the client reads them. `first rows`: sends some rows, and then stalls. */
export type Reaction =
  | WireResponse
  | 'silence'
  | 'hang up'
  | 'garbage'
  | 'endless'
  | 'first rows'
  | 'default'
  | { readonly rows: readonly number[] };

export const notLeader: WireResponse = { kind: 'failure', code: 10250, message: 'not leader' };
const noDatabase: WireResponse = { kind: 'failure', code: 12, message: 'no database opened' };
export const leadershipLost: WireResponse = { kind: 'failure', code: 10506, message: 'disk I/O error' };
export const busy: WireResponse = { kind: 'failure', code: 5, message: 'database is locked' };

const result: WireResponse = { kind: 'result', lastInsertId: 0n, rowsAffected: 0 };

function writeNumbers(writer: ByteWriter, numbers: readonly number[], done: boolean): void {
  const start = beginMessage(writer, responseType.rows);
  writeColumns(writer, [encodeUtf8('x')]);
  for (const number of numbers) writeRow(writer, [{ type: valueType.integer, value: BigInt(number) }]);
  writeRowsEnd(writer, done);
  endMessage(writer, start);
}

interface Place {
  readonly net: Net;
  readonly clock: Clock;
}

interface Client {
  readonly connection: Connection;
  hasDatabase: boolean;
  isStreaming: boolean;
  /** Sends more rows once the send buffer has drained. */
  drained: () => void;
}

export class FakeServer {
  readonly address: string;
  /** Its name in its cluster. */
  name: string;
  /** The identity of its cluster; undefined for a server of C dqlite. */
  clusterId: string | undefined = undefined;
  /** The features that it grants on request. */
  features = 0;
  /** The name of the server that it reports as the leader. */
  leader: string;
  /** Decides how to handle each request. `default` selects the normal behavior. */
  react: (request: WireRequest, sql: string, connection: Connection) => Reaction = () => 'default';
  /** The members that it reports. If empty, it reports itself. */
  members: readonly string[] = [];
  /** The requests received on all connections. */
  readonly requests: { readonly kind: string; readonly sql: string }[] = [];
  /** The sockets that were switched to multiplexing. */
  readonly sockets: Connection[] = [];
  /** Bytes of endless rows. */
  streamedBytes = 0;
  readonly #host: Place;
  #listener: Listener | undefined;
  readonly #clients = new Set<Client>();

  private constructor(host: Place, address: string) {
    this.#host = host;
    this.address = address;
    this.name = this.leader = address;
  }

  static async start(host: Place = nodejsHost(), address = '127.0.0.1:0'): Promise<FakeServer> {
    const listener = await host.net.listen(address, connection => server.#accept(connection));
    const server: FakeServer = new FakeServer(host, listener.address);
    server.#listener = listener;
    return server;
  }

  get connections(): number {
    return this.#clients.size;
  }

  /** Returns the received statements, except the pool's internal ones. */
  statements(): string[] {
    return this.requests.filter(({ sql }) => sql !== '').map(({ sql }) => sql);
  }

  hangUp(): void {
    for (const socket of this.sockets) socket.destroy();
    for (const { connection } of this.#clients) connection.destroy();
  }

  /** Refuses connections from now on. */
  async stop(): Promise<void> {
    this.hangUp();
    const listener = this.#listener;
    this.#listener = undefined;
    await listener?.close();
  }

  /** Listens again at the same address. */
  async restart(): Promise<void> {
    this.#listener ??= await this.#host.net.listen(this.address, connection => this.#accept(connection));
  }

  #accept(connection: Connection): ConnectionHandlers {
    const client: Client = { connection, hasDatabase: false, isStreaming: false, drained: () => {} };
    this.#clients.add(client);
    const parser = new FrameParser(2 ** 24);
    let greeted = false;
    let multiplexer: Multiplexer | undefined;
    return {
      received: bytes => {
        if (multiplexer !== undefined) return multiplexer.received(bytes);
        parser.push(bytes);
        greeted ||= parser.takeHandshake() !== undefined;
        if (!greeted) return;
        for (let frame = parser.next(); frame !== undefined && this.#clients.has(client); frame = parser.next()) {
          const request = decodeRequest(frame.type, frame.schema, frame.body);
          this.#serve(client, request);
          if (request.kind !== 'multiplex') continue;
          multiplexer = this.#multiplex(client);
          multiplexer.received(parser.takeRemaining());
        }
      },
      drained: () => {
        const { drained } = client;
        client.drained = () => {};
        drained();
        multiplexer?.drained();
      },
      ended: () => connection.destroy(),
      closed: () => {
        this.#clients.delete(client);
        multiplexer?.close();
      },
    };
  }

  #multiplex(client: Client): Multiplexer {
    this.#clients.delete(client);
    this.sockets.push(client.connection);
    return new Multiplexer(client.connection, this.#host.clock, {
      mayAccept: () => true,
      accept: channel => this.#accept(channel),
      onProtocolViolation: reason => assert.fail(reason),
    });
  }

  #serve(client: Client, request: WireRequest): void {
    const { connection } = client;
    if (request.kind === 'open') client.hasDatabase = true;
    if (request.kind === 'execSql' && !client.hasDatabase) return this.#refuse(connection);
    const sql = 'sql' in request ? new TextDecoder().decode(request.sql) : '';
    this.requests.push({ kind: request.kind, sql });
    const chosen = this.react(request, sql, connection);
    const reaction = chosen === 'default' ? this.#usual(request) : chosen;
    if (reaction === 'hang up') {
      this.#clients.delete(client);
      return connection.destroy();
    }
    if (reaction === 'silence') return;
    if (reaction === 'endless') return this.#stream(client);
    if (request.kind === 'interrupt') client.isStreaming = false;
    const writer = new ByteWriter();
    if (reaction === 'first rows') writeNumbers(writer, [1, 2], false);
    else if (reaction === 'garbage') writer.raw(new Uint8Array([1, 0, 0, 0, 99, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8]));
    else if (!('kind' in reaction)) writeNumbers(writer, reaction.rows, true);
    else encodeResponse(writer, reaction);
    connection.send(writer.copy());
  }

  /** Fails as any server does without an open database. The leadership check comes first. */
  #refuse(connection: Connection): void {
    const writer = new ByteWriter();
    encodeResponse(writer, this.leader === this.name ? noDatabase : notLeader);
    connection.send(writer.copy());
  }

  #stream(client: Client): void {
    const writer = new ByteWriter();
    writeNumbers(
      writer,
      Array.from({ length: 1000 }, (_, i) => i),
      false,
    );
    const message = writer.copy();
    client.isStreaming = true;
    const more = (): void => {
      if (!client.isStreaming || !this.#clients.has(client)) return;
      this.streamedBytes += message.length;
      // Wait for the next turn, so that an INTERRUPT can arrive.
      if (client.connection.send(message)) this.#host.clock.defer(more);
      else client.drained = more;
    };
    more();
  }

  #usual(request: WireRequest): WireResponse | { readonly rows: readonly number[] } {
    switch (request.kind) {
      case 'leader':
        return { kind: 'server', id: 1n, address: this.leader };
      case 'client':
        return {
          kind: 'welcome',
          heartbeatTimeoutMs: 15_000,
          features:
            this.clusterId === undefined && this.features === 0
              ? undefined
              : (this.features | (this.clusterId === undefined ? 0 : feature.clusterId)) >>> 0,
          cluster: this.clusterId,
        };
      case 'open':
        return { kind: 'db', database: 0 };
      case 'cluster': {
        const members = this.members.length > 0 ? this.members : [this.address];
        return { kind: 'servers', servers: members.map((address, i) => ({ id: BigInt(i + 1), address, role: 0 })) };
      }
      case 'query':
      case 'querySql':
        return { rows: [1] };
      case 'exec':
      case 'execSql':
        return result;
      default:
        return { kind: 'empty' };
    }
  }
}
