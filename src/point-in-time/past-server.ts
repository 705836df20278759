/**
 * Serves restored databases to in-process clients, without a log, a port or files. It behaves like a read-only leader.
 */

import { MEMBER, SqliteError, type Engine, type Replicator } from '../engine/index.ts';
import { ChannelNet, streamPair, withNet, type Clock, type Connection, type Host } from '../host/index.ts';
import { Writer } from '../lib/bytes.ts';
import { momentText } from '../lib/past-question.ts';
import { SQLITE_READONLY } from '../lib/sqlite-codes.ts';
import type { Configuration } from '../raft/index.ts';
import { Acceptor, Gateway, RefusingHandler, type GatewayNode, type Successor } from '../server/index.ts';
import { imageOf, type Databases } from '../admin/index.ts';

/** A placeholder address that only the clients' host can resolve. */
const ADDRESS = '@past';
const ID = 1n;
const CONFIGURATION: Configuration = { servers: [{ id: ID, address: ADDRESS, role: 'voter' }] };

const MAX_CONNECTIONS = 1000;
const MAX_REQUEST_BYTES = 256 * 1024 * 1024;
const WRITER_BYTES = 64 * 1024;

/** Acts as a single-node leader that never proposes anything. */
const REPLICATOR: Replicator = {
  canPropose: false,
  propose: () => 0,
  hasLease: () => true,
  confirmLeadership: confirmed => confirmed(true),
  confirmBeside: read => read(),
  fail: error => {
    throw error;
  },
};

export class PastServer {
  /** The index of the last entry applied to the databases. */
  readonly index: number;
  /** See `Past.at`. */
  readonly at: number | Date;
  /** Clients connect to this server by using `host` and `servers`. */
  readonly host: Host;
  readonly servers: readonly string[] = [ADDRESS];
  readonly engine: Engine;
  readonly #acceptor: Acceptor;

  /** Takes ownership of the engine, which `close` also closes. */
  static async start(host: Host, databases: Databases, at: number | Date): Promise<PastServer> {
    const server = new PastServer(host, databases, at);
    await server.#acceptor.listen(ADDRESS);
    return server;
  }

  private constructor(host: Host, { engine, index }: Databases, at: number | Date) {
    this.at = at;
    this.index = index;
    this.engine = engine;
    // There is no socket, so the threads must keep the process alive during a long read.
    engine.useThreads({
      start: (program, handlers) => host.threads.start({ ...program, keepsProcess: true }, handlers),
    });
    engine.start(REPLICATOR);
    engine.startLeading();
    const message = `a restore point (entry ${index}) is read-only: use "dqlite-node fork --at ${momentText(at)}" to make a writable copy`;
    engine.writeFailed(() => new SqliteError(SQLITE_READONLY, message));
    const { clock } = host;
    const net = new ChannelNet(() => {
      const [ours, theirs] = streamPair();
      net.accept(theirs, new Uint8Array(), 'member');
      return Promise.resolve(ours);
    }, clock);
    this.host = withNet(host, net);
    const node = pastNode(engine, clock, index, message);
    this.#acceptor = new Acceptor({
      ...{ net, clock, maxConnections: MAX_CONNECTIONS },
      ...{ maxRequestBytes: MAX_REQUEST_BYTES, maxBufferedBytes: 2 * MAX_REQUEST_BYTES },
      handler: (inbound, legacy) => new Gateway(inbound, node, legacy, { user: MEMBER, peer: ADDRESS }),
      refuse: (inbound, reason) => new RefusingHandler(inbound, node, reason),
      refusal: () => undefined,
      complain: () => {},
    });
  }

  /** Throws DqliteError CONFIGURATION if the database does not exist, because connecting would create it. */
  check(database: string): void {
    imageOf(this.engine, database).release();
  }

  async close(): Promise<void> {
    await this.#acceptor.close();
    this.engine.close();
  }
}

/** Answers requests about the node and its cluster. `refusal` is the error message for cluster changes. */
function pastNode(engine: Engine, clock: Clock, index: number, refusal: string): GatewayNode {
  const refuse = (connection: Connection): Successor => {
    connection.destroy();
    return { received() {}, close() {} };
  };
  return {
    ...{ id: ID, engine, clock, writer: new Writer(WRITER_BYTES) },
    ...{ weight: 0n, failureDomain: 0n, doubleQuotedStrings: true },
    leader: () => CONFIGURATION.servers[0],
    configuration: () => CONFIGURATION,
    commitIndex: () => index,
    appliedIndex: () => index,
    whenApplied: () => () => {},
    getsData: () => true,
    knowsThisLeader: () => true,
    clusterId: () => undefined,
    report: () => '{}',
    change: (_change, finished) => finished('cannotChange'),
    transfer: (_target, finished) => finished('noConnection'),
    peerConnected: refuse,
    httpConnected: refuse,
    administered: () => {},
    rightsObstacles: () => Promise.resolve([refusal]),
    greeted: () => {},
    readerCame: () => () => {},
    found: (_question, finished) => finished({ code: SQLITE_READONLY, message: refusal }),
    prove: finished => finished(undefined, refusal),
  };
}
