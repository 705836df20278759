/**
 * Runs historical queries in an ordinary engine that behaves like a read-only leader, without a log or a port. For each
 * database that a client has opened, the engine holds only a one-page placeholder, whose schema cookie is the database's
 * number. The VFS, in the engine and in its runner threads, uses that number to find the real pages.
 */

import { defaultEngineOptions, Engine, keyToBytes, MEMBER_IDENTITY, type Replicator } from '../../core/engine/index.ts';
import { ChannelNet, silentLogger } from '../../base/host/index.ts';
import type { ByteStream, Clock, Connection, Host, Threads } from '../../base/host/index.ts';
import { ByteWriter } from '../../base/lib/bytes.ts';
import { sqliteEnvironmentOf } from '../directory/replay.ts';
import type { RestorePointText } from './restore-point-tasks.ts';
import { SQLITE_READONLY } from '../../base/lib/sqlite-codes.ts';
import { PAGE_SIZE, setHeaderPageCount, setSchemaCookie } from '../../core/pages/index.ts';
import type { Configuration } from '../../core/raft/index.ts';
import { Acceptor, Gateway, RejectingHandler } from '../../core/server/index.ts';
import type { GatewayNode, ProtocolHandler } from '../../core/server/index.ts';
import { SqlError, type PageSource } from '../../core/sqlite/index.ts';

export interface QuerySetup {
  /** The index of the last entry of the restore point. */
  readonly index: number;
  /** The time or log index that reopens this restore point (`Past.at`), for error messages. */
  readonly at: RestorePointText;
  /** The names of the databases, as byte strings. The first one has the number 1. */
  readonly keys: readonly string[];
}

/** Returns the pages of a database, given its 1-based number. Returns undefined for 0. */
type PageSourceLookup = (database: number) => PageSource | undefined;

/** A placeholder address that only `RestorePointServer.host` can connect to. */
export const PLACEHOLDER_ADDRESS = '@past';
const NODE_ID = 1n;
const CONFIGURATION: Configuration = { servers: [{ id: NODE_ID, address: PLACEHOLDER_ADDRESS, role: 'voter' }] };

const MAX_CONNECTIONS = 1000;
const MAX_REQUEST_BYTES = 256 * 1024 * 1024;
const WRITE_BUFFER_BYTES = 64 * 1024;
/** The time limit for a statement that cannot move to a runner thread. It is long: fetching pages is slow, and no heartbeat waits. */
const MAX_STEP_MS = 30_000;

/** Acts as a single-node leader that never proposes anything. */
const READ_ONLY_REPLICATOR: Replicator = {
  canPropose: false,
  propose: () => 0,
  hasLease: () => true,
  confirmLeadership: confirmed => confirmed(true),
  confirmDuring: read => read(),
  fail: error => {
    throw error;
  },
};

export class QueryEngine {
  readonly #engine: Engine;
  readonly #net: ChannelNet;
  readonly #acceptor: Acceptor;

  static async start(host: Host, setup: QuerySetup, sourceOf: PageSourceLookup): Promise<QueryEngine> {
    const environment = { ...sqliteEnvironmentOf(host), sourceOf };
    const options = { ...defaultEngineOptions, maxStepMs: MAX_STEP_MS };
    const started = new QueryEngine(
      await Engine.create(options, host.clock, environment, silentLogger),
      setup,
      sourceOf,
    );
    await started.#acceptor.listen(PLACEHOLDER_ADDRESS);
    return started;
  }

  private constructor(engine: Engine, { index, at, keys }: QuerySetup, sourceOf: PageSourceLookup) {
    const { clock } = engine;
    this.#engine = engine;
    engine.start(READ_ONLY_REPLICATOR);
    engine.startLeading();
    const message = `a restore point (entry ${index}) is read-only: use "dqlite-node fork --at ${at}" to make a writable copy`;
    engine.writeFailed(() => new SqlError(SQLITE_READONLY, message));
    const net = (this.#net = new ChannelNet(() => Promise.reject(new Error(message)), clock));
    const node = {
      ...readOnlyNode(engine, clock, index, message),
      archived: archivedDatabases(engine, keys, sourceOf),
    };
    this.#acceptor = new Acceptor({
      ...{ net, clock, maxConnections: MAX_CONNECTIONS },
      ...{ maxRequestBytes: MAX_REQUEST_BYTES, maxBufferedBytes: 2 * MAX_REQUEST_BYTES },
      handler: (inbound, legacy) =>
        new Gateway(inbound, node, legacy, { user: MEMBER_IDENTITY, peer: PLACEHOLDER_ADDRESS }),
      rejectingHandler: (inbound, reason) => new RejectingHandler(inbound, node, reason),
      userOf: () => MEMBER_IDENTITY,
      refusal: () => undefined,
      logProtocolError: () => {},
    });
  }

  /** Enables runner threads, whose VFS must have the same page sources. Their large temporary files spill to `directory`. */
  useThreads(threads: Threads, directory: string): void {
    this.#engine.useThreads(threads, directory);
  }

  get isBusy(): boolean {
    return this.#acceptor.isBusy;
  }

  accept(stream: ByteStream): void {
    this.#net.accept(stream, new Uint8Array(), 'member');
  }

  async close(): Promise<void> {
    await this.#acceptor.close();
    this.#engine.close();
  }
}

function archivedDatabases(
  engine: Engine,
  keys: readonly string[],
  sourceOf: PageSourceLookup,
): NonNullable<GatewayNode['archived']> {
  const numbers = new Map(keys.map((key, position) => [key, position + 1]));
  const prepared = new Set<string>();
  return {
    prepare(key) {
      const number = numbers.get(key);
      if (number === undefined || prepared.has(key)) return;
      // Start from the real page 1, because the engine checks the text encoding in its header.
      const placeholder = sourceOf(number)!.page(1).slice();
      setHeaderPageCount(placeholder, 1);
      setSchemaCookie(placeholder, number);
      const restorer = engine.createRestorer();
      restorer.beginDatabase(keyToBytes(key), 1);
      restorer.page(1, placeholder);
      restorer.endDatabase(1);
      prepared.add(key);
    },
    image(key) {
      const source = sourceOf(numbers.get(key) ?? 0);
      if (source === undefined) return undefined;
      const pageCount = source.pageCount();
      return {
        ...{ name: keyToBytes(key), size: pageCount * PAGE_SIZE, release() {} },
        *pages() {
          for (let page = 1; page <= pageCount; page++) yield source.page(page);
        },
      };
    },
  };
}

/** Returns a stub node that answers requests about itself and its cluster. It rejects cluster changes with `message`. */
function readOnlyNode(engine: Engine, clock: Clock, index: number, message: string): GatewayNode {
  const refuse = (connection: Connection): ProtocolHandler => {
    connection.destroy();
    return { received() {}, close() {} };
  };
  return {
    ...{ id: NODE_ID, engine, clock, writer: new ByteWriter(WRITE_BUFFER_BYTES) },
    ...{ weight: 0n, failureDomain: 0n, doubleQuotedStrings: true },
    leader: () => CONFIGURATION.servers[0],
    configuration: () => CONFIGURATION,
    commitIndex: () => index,
    appliedIndex: () => index,
    whenApplied: () => () => {},
    receivesLog: () => true,
    clusterId: () => undefined,
    report: () => '{}',
    changeMembership: (_change, finished) => finished('cannotChange'),
    transfer: (_target, finished) => finished('noConnection'),
    peerConnected: refuse,
    httpConnected: refuse,
    logAdminRequest: () => {},
    permissionObstacles: () => Promise.resolve([message]),
    clientIdentified: () => {},
    addLocalReader: () => () => {},
    handleBootstrap: (_question, finished) => finished({ code: SQLITE_READONLY, message }),
    verifyArchive: (_user, finished) => finished(undefined, message),
  };
}
