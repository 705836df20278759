/**
 * A real single-voter node in this process, with its own directory, a free port, and access to its internals. The caller closes
 * it (`t.after`, `after`), and no client state may remain at that point.
 */

import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import {
  defaultEngineOptions,
  Engine,
  type ReplicatedDatabase,
  type EngineOptions,
} from '../../../src/core/engine/index.ts';
import type { Logger } from '../../../src/base/host/types.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import { Connection, type ConnectOptions } from '../client/connection.ts';
// oxlint-disable-next-line import/no-unassigned-import -- it makes a crash of the node fail the test
import '../crashes.ts';
import { TestHost } from '../faults/host.ts';
import { until, within } from '../wait.ts';
import { STEADY_PATHS } from './timing.ts';

/** The id of the node that C dqlite's examples were captured from, so that responses are byte-identical. */
export const NODE_ID = 0x2dc171858c3155ben;
export const NODE_ADDRESS = '127.0.0.1:19001';

const MIB = 1024 * 1024;

/** Limits that a test can reach. */
export const smallLimits: EngineOptions = {
  ...defaultEngineOptions,
  maxStepMs: 300,
  maxStatementMs: 300,
  maxSpoolBytes: MIB,
  maxRowBytes: 4 * MIB,
  maxVacuumBytes: 4 * MIB,
  sqlite: {
    maxValueBytes: 2 * MIB,
    maxTransactionBytes: 4 * MIB,
    heapBytes: 48 * MIB,
    tempBytesPerConnection: 8 * MIB,
    tempBytes: 32 * MIB,
    maxTriggers: 1000,
    cacheKib: 256,
  },
};

interface LogRecord {
  readonly level: string;
  readonly fields: object;
  readonly message: string;
}

export interface StartOptions extends Partial<Omit<NodeOptions, 'host' | 'logger'>> {
  /** Errors that are logged do not fail the test. A crash still does, unless `onFailure` is set. */
  readonly expectErrors?: boolean;
}

export class TestNode {
  readonly node: Node;
  readonly engine: Engine;
  readonly host: TestHost;
  readonly directory: string;
  readonly log: LogRecord[];
  readonly #connections: Connection[] = [];
  readonly #expectErrors: boolean;
  #isTemporary: boolean;

  private constructor(
    node: Node,
    engine: Engine,
    host: TestHost,
    directory: string,
    log: LogRecord[],
    expectErrors: boolean,
    isTemporary: boolean,
  ) {
    this.node = node;
    this.engine = engine;
    this.host = host;
    this.directory = directory;
    this.log = log;
    this.#expectErrors = expectErrors;
    this.#isTemporary = isTemporary;
  }

  static async start({ expectErrors = false, ...options }: StartOptions = {}): Promise<TestNode> {
    const directory = options.directory ?? (await mkdtemp(path.join(tmpdir(), 'dqlite-protocol-')));
    const host = new TestHost();
    const log: LogRecord[] = [];
    const create = Engine.create;
    let engine: Engine | undefined;
    // The node's engine is private, so this captures it at creation.
    Engine.create = async (...list) => {
      Engine.create = create;
      engine = await create.apply(Engine, list);
      return engine;
    };
    const node = await Node.start({
      id: NODE_ID,
      address: NODE_ADDRESS,
      bind: '127.0.0.1:0',
      ...options,
      engine: { ...STEADY_PATHS, ...options.engine },
      directory,
      host,
      logger: recorder(log),
    });
    return new TestNode(node, engine!, host, directory, log, expectErrors, options.directory === undefined);
  }

  get address(): string {
    return this.node.boundAddress;
  }

  /** Returns a connection that has sent the protocol version. */
  async raw(options?: ConnectOptions): Promise<Connection> {
    const connection = await Connection.connect(this.address, options);
    this.#connections.push(connection);
    return connection;
  }

  /** Returns a connection with an open database. */
  async connect(database: string, options?: ConnectOptions): Promise<Connection> {
    const connection = await this.raw(options);
    await connection.open(database);
    return connection;
  }

  /** Returns several such connections. */
  async connectMany(database: string, count: number): Promise<Connection[]> {
    const connections: Connection[] = [];
    for (let i = 0; i < count; i++) connections.push(await this.connect(database));
    return connections;
  }

  database(name: string): ReplicatedDatabase {
    const database = this.engine.databases.get(name);
    assert.ok(database !== undefined, `database ${name}`);
    return database;
  }

  /** Waits until the node has detected that clients have disconnected. */
  connectionCount(count: number, deadlineMs?: number): Promise<void> {
    return until(() => this.node.metrics().connections === count, `${count} connections`, deadlineMs);
  }

  /** Waits until this many writes are queued for a database's lock. */
  queued(name: string, count: number): Promise<void> {
    return until(() => this.database(name).lock.waiting === count, `${count} queued writes`);
  }

  errors(): LogRecord[] {
    return this.log.filter(({ level }) => level === 'error' || level === 'fatal');
  }

  /** Disconnects all clients, and checks that they leave no state behind. */
  async quiet(): Promise<void> {
    this.host.files.release();
    for (const connection of this.#connections) connection.close();
    this.#connections.length = 0;
    await this.connectionCount(0);
    const { engine } = this;
    for (const { store, key } of engine.databases.values()) {
      await until(() => store.newest === store.committed, `all of ${key} committed`);
      // A snapshot in progress may still be reading an old version.
      await until(() => !store.hasImagesToRecycle && store.retainedImages === 0, `old versions of ${key} recycled`);
    }
    for (const { key, lock, sessions } of engine.databases.values()) {
      assert.equal(lock.owner, undefined, `the write lock of ${key} is free`);
      assert.equal(lock.waiting, 0, `nobody waits for the write lock of ${key}`);
      assert.equal(sessions.size, 0, `nobody uses ${key}`);
    }
    const pages = [...engine.databases.values()].reduce((sum, { store }) => sum + store.size, 0);
    assert.equal(engine.databaseBytes, pages * PAGE_SIZE, 'the size of all databases is the sum of their sizes');
    const { sqlite } = engine;
    assert.equal(sqlite.tempBudget.used, 0, 'temporary files are empty');
    // Each connection that is kept for reads has its main file open, and nothing else.
    assert.equal(sqlite.vfs.openFiles, sqlite.connections.size, 'temporary files are closed');
    assert.equal(sqlite.vfs.internalError, undefined, 'no callback failed');
  }

  /** Stops the node, which must be idle and healthy. */
  async close(): Promise<void> {
    try {
      await this.quiet();
    } finally {
      await within(this.node.close(), 'the end of the node');
      if (this.#isTemporary) await rm(this.directory, { recursive: true, force: true });
    }
    if (!this.#expectErrors) assert.deepEqual(this.errors(), []);
  }

  /** Stops the node in its current state, and starts another on its directory. */
  async restart(options: StartOptions = {}): Promise<TestNode> {
    await this.quiet();
    await within(this.node.close(), 'the end of the node');
    const again = await TestNode.start({ ...options, directory: this.directory });
    again.#isTemporary = this.#isTemporary;
    return again;
  }
}

function recorder(log: LogRecord[]): Logger {
  const at = (level: string) => (fields: object, message: string) => {
    log.push({ level, fields, message });
  };
  return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error'), fatal: at('fatal') };
}

/** Makes the next step of any statement fail like a WebAssembly trap. */
export function breakSqlite({ engine }: TestNode): void {
  const { sqlite } = engine;
  const trap = new Error('unreachable');
  trap.name = 'RuntimeError';
  const exports = Object.create(sqlite.exports, {
    sqlite3_step: {
      value: () => {
        throw trap;
      },
    },
  }) as typeof sqlite.exports;
  Object.assign(sqlite, { exports });
}
