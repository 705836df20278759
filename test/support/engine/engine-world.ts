/**
 * An engine and its gateways, with the test in control of both sides: the clients' bytes, and the log and leadership. There are
 * no sockets or disks, and only the test advances time, so every possible response has been delivered when `turn` returns.
 */

import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import {
  defaultEngineOptions,
  Engine,
  SqlError,
  type ProposedCommand,
  type ReplicatedDatabase,
  type EngineOptions,
  type Replicator,
  bytesToKey,
  MEMBER_IDENTITY,
} from '../../../src/core/engine/index.ts';
import { Gateway, type GatewayNode } from '../../../src/core/server/index.ts';
import { sameBytes, type Clock, type Logger, type Timer } from '../../../src/base/host/index.ts';
import { ByteWriter } from '../../../src/base/lib/bytes.ts';
import { SeededRandom } from '../../../src/base/lib/random.ts';
import {
  decodeCommand,
  isForkCommand,
  SnapshotContentReader,
  type SnapshotSink,
} from '../../../src/core/disk-format/index.ts';
import {
  decodeResponse,
  FrameParser,
  RowsReader,
  type Frame,
  type FrameHeader,
  type WireRequest,
  type WireValue,
} from '../../../src/protocol/wire/index.ts';
import { SimulatedThreads } from '../../../src/base/simulation/index.ts';
import { encoded, plain, requests, type Bound, type Plain } from '../client/connection.ts';

/** Leadership was lost while a proposal was in flight. */
const leadershipLost = (): SqlError => new SqlError(10_506, 'leadership lost');

/** How long an append waits for more lock holders. */
export const HOLD_MS = 4;

/** Time stands still until the test moves it. */
class HeldClock implements Clock {
  nowMs = 1000;
  /** Each read advances the clock by this much, so everything appears to be slow. */
  tickMs = 0;
  #deferred: (() => void)[] = [];
  readonly #timers = new Set<{ readonly dueMs: number; readonly callback: () => void }>();

  monotonicMs(): number {
    return (this.nowMs += this.tickMs);
  }

  wallMs(): number {
    return this.nowMs;
  }

  setTimer(delayMs: number, callback: () => void): Timer {
    const timer = { dueMs: this.nowMs + delayMs, callback };
    this.#timers.add(timer);
    return { cancel: () => void this.#timers.delete(timer) };
  }

  defer(callback: () => void): void {
    this.#deferred.push(callback);
  }

  /** Runs deferred callbacks, including those that they defer. Returns whether there were any. */
  turn(): boolean {
    const deferred = this.#deferred;
    this.#deferred = [];
    for (const callback of deferred) callback();
    return deferred.length > 0;
  }

  pass(ms: number): void {
    const endMs = this.nowMs + ms;
    for (;;) {
      const [due] = [...this.#timers].filter(({ dueMs }) => dueMs <= endMs).sort((a, b) => a.dueMs - b.dueMs);
      if (due === undefined) break;
      this.#timers.delete(due);
      this.nowMs = Math.max(this.nowMs, due.dueMs);
      due.callback();
    }
    this.nowMs = endMs;
  }
}

/** The outcome of a request, according to the last message of its response. */
export type Outcome =
  | { readonly kind: 'result'; readonly lastInsertId: bigint; readonly changes: number }
  | { readonly kind: 'rows'; readonly columns: readonly string[]; readonly rows: Plain[][] }
  | { readonly kind: 'failure'; readonly code: number; readonly message: string }
  | { readonly kind: 'other'; readonly name: string; readonly statement?: number };

/** A connection that exchanges requests and responses as bytes. */
export class EngineClient {
  readonly #parser = new FrameParser(2 ** 30);
  readonly #gateway: Gateway;
  /** Unconsumed responses, oldest first. */
  readonly answers: Outcome[] = [];
  #rows: WireValue[][] = [];
  busy = false;
  readonly isChannel = false;
  readonly transactionStatus = undefined;
  /** Bytes that the client has not read. */
  pendingBytes = 0;

  /** `user`: the name that determines the client's permissions. */
  constructor(node: GatewayNode, user: string) {
    this.#gateway = new Gateway(this, node, false, { user, peer: 'a test' });
  }

  send(...list: readonly (WireRequest | ByteWriter)[]): void {
    for (const item of list) {
      if (item instanceof ByteWriter) this.#received(item);
      else this.#parser.push(encoded(item));
    }
    if (!(list[0] instanceof ByteWriter)) this.#gateway.readable();
  }

  exec(sql: string, ...values: readonly Bound[]): void {
    this.send(requests.execSql(sql, ...values));
  }

  query(sql: string, ...values: readonly Bound[]): void {
    this.send(requests.querySql(sql, ...values));
  }

  /** Consumes the only pending response. */
  take(): Outcome {
    assert.equal(this.answers.length, 1, 'one answer');
    return this.answers.shift()!;
  }

  close(): void {
    this.#gateway.closed();
  }

  /** The client has read everything. With `pendingBytes`, it falls behind again with the next chunk. */
  drain(pendingBytes = 0): void {
    this.pendingBytes = pendingBytes;
    this.#gateway.drained();
  }

  /** The client half-closes the connection. */
  end(): void {
    this.#gateway.ended();
  }

  #received(writer: ByteWriter): void {
    const parser = new FrameParser(2 ** 30);
    parser.push(writer.copy());
    writer.clear();
    for (let frame = parser.next(); frame !== undefined; frame = parser.next()) this.#answer(frame);
    assert.equal(parser.bufferedBytes, 0, 'whole messages');
  }

  #answer({ type, schema, body }: Frame): void {
    const response = decodeResponse(type, schema, body);
    switch (response.kind) {
      case 'failure':
        this.#rows = [];
        this.answers.push({ kind: 'failure', code: response.code, message: response.message });
        return;
      case 'result':
        this.answers.push({
          kind: 'result',
          lastInsertId: response.lastInsertId,
          changes: response.rowsAffected,
        });
        return;
      case 'rows': {
        const reader = new RowsReader(response.body);
        const columns = reader.columnNames();
        for (let row = reader.row(); row !== undefined; row = reader.row()) this.#rows.push(row);
        if (!reader.done) return;
        this.answers.push({ kind: 'rows', columns, rows: this.#rows.map(row => row.map(plain)) });
        this.#rows = [];
        return;
      }
      case 'stmt':
        this.answers.push({ kind: 'other', name: 'stmt', statement: response.statement });
        return;
      default:
        this.answers.push({ kind: 'other', name: response.kind });
    }
  }

  // --- The stream, as the gateway sees it -----------------------------------------------------------------------

  next(): Frame | undefined {
    return this.#parser.next();
  }

  peek(): FrameHeader | undefined {
    return this.#parser.peek();
  }

  updateFlowControl(): void {}

  blockedOnReader(): void {}
  switchProtocol(): void {}
  multiplex(): void {}
  finish(): void {}
  drop(): void {}
}

/** Sends all databases of an engine, as a snapshot does. */
export function copySnapshot(from: EngineWorld, sink: SnapshotSink): void {
  const snapshot = from.engine.snapshot();
  const reader = new SnapshotContentReader(sink);
  for (const piece of snapshot.pieces()) reader.push(piece);
  reader.finish();
  snapshot.release();
}

/** A proposed command that is not committed yet. */
interface Proposed {
  readonly index: number;
  readonly data: Uint8Array;
  /** The newest version of its database when it was made. */
  readonly version: number;
}

export class EngineWorld implements Replicator {
  readonly engine: Engine;
  readonly clock: HeldClock;
  readonly threads: SimulatedThreads;
  /** Commands that were proposed and are not committed. */
  readonly proposed: Proposed[] = [];
  /** Commands that are committed. */
  readonly log: Uint8Array[] = [];
  /** Whether a lease confirms leadership. Otherwise the test must call `confirm`. */
  lease = true;
  canPropose = true;
  /** Whether, at the last proposal, all clients served since the previous one were waiting for its commit. */
  allClientsWait: boolean | undefined = undefined;
  /** Logged errors. Tests that cause errors must clear this. */
  readonly errors: string[];
  readonly #asked: ((leads: boolean) => void)[] = [];
  #lastIndex = 0;
  readonly #node: GatewayNode;

  private constructor(engine: Engine, clock: HeldClock, errors: string[], threads: SimulatedThreads) {
    this.engine = engine;
    this.threads = threads;
    this.clock = clock;
    this.errors = errors;
    this.#node = {
      id: 1n,
      engine,
      clock,
      writer: new ByteWriter(),
      leader: () => undefined,
      configuration: () => ({ servers: [] }),
      commitIndex: () => this.#lastIndex,
      appliedIndex: () => this.#lastIndex,
      whenApplied: () => () => {},
      receivesLog: () => true,
      clusterId: () => undefined,
      changeMembership() {},
      transfer() {},
      peerConnected: () => ({ received() {}, close() {} }),
      httpConnected: () => ({ received() {}, close() {} }),
      logAdminRequest(): void {},
      permissionObstacles: () => Promise.resolve([]),
      clientIdentified(): void {},
      addLocalReader: () => () => {},
      handleBootstrap(): void {},
      report: () => '{}',
      weight: 0n,
      failureDomain: 0n,
      verifyArchive: (_user, finished) => finished(undefined, 'no archive'),
      doubleQuotedStrings: true,
    };
    engine.start(this);
  }

  fail(error: unknown): void {
    throw error;
  }

  /** Creates a leader engine. */
  static async create(options?: Partial<EngineOptions>): Promise<EngineWorld> {
    const world = await EngineWorld.following(options);
    world.lead();
    return world;
  }

  /** Creates a leader engine with all its runners. All reads run on them, unless `options` sets `maxFastMs`. */
  static async withRunners(options?: Partial<EngineOptions>): Promise<EngineWorld> {
    const world = await EngineWorld.following({ ...options, maxFastMs: 0 }, undefined, true);
    world.lead();
    const clients = world.connectMany('first', 2);
    for (const client of clients) client.query('SELECT 1');
    await world.until(() => clients.every(({ answers }) => answers.length > 0));
    for (const client of clients) client.close();
    Object.assign(world.engine.options, options);
    return world;
  }

  /** Creates a leader engine that runs all eligible writes on other threads. */
  static async withWriters(options?: Partial<EngineOptions>): Promise<EngineWorld> {
    const world = await EngineWorld.withRunners({ maxFastMs: 10, maxFastWriteMs: 0, ...options });
    const client = world.connect('first');
    client.exec('CREATE TABLE t (x)');
    await world.until(() => client.answers.length > 0);
    client.close();
    return world;
  }

  /** `prepare` is called with the engine before it starts. */
  static async following(
    options: Partial<EngineOptions> = {},
    prepare?: (engine: Engine) => Promise<void>,
    hasThreads = false,
  ): Promise<EngineWorld> {
    const clock = new HeldClock();
    const random = new SeededRandom(1);
    const environment = {
      wallMs: () => clock.wallMs(),
      monotonicMs: () => clock.monotonicMs(),
      fillRandom: (bytes: Uint8Array) => random.fill(bytes),
      sameBytes,
    };
    const errors: string[] = [];
    const record = (_fields: object, message: string): void => void errors.push(message);
    const logger: Logger = { debug() {}, info() {}, warn() {}, error: record, fatal: record };
    const threads = new SimulatedThreads(clock, random, sameBytes);
    const engine = await Engine.create({ ...defaultEngineOptions, ...options }, clock, environment, logger);
    if (hasThreads) engine.useThreads(threads, '/data');
    let isPrepared = false;
    const prepared = prepare?.(engine).finally(() => (isPrepared = true));
    while (prepared !== undefined && !isPrepared) {
      clock.turn();
      await setImmediate();
    }
    await prepared;
    return new EngineWorld(engine, clock, errors, threads);
  }

  // --- For the engine -------------------------------------------------------------------------------------------

  propose(commands: readonly ProposedCommand[]): number {
    this.allClientsWait = this.engine.allClientsWait;
    const first = this.#lastIndex + 1;
    for (const { data } of commands) {
      const command = decodeCommand(data);
      assert.ok(command.kind === 'frames');
      const { store } = this.database(bytesToKey(command.name));
      this.proposed.push({ index: ++this.#lastIndex, data, version: store.newest });
    }
    return first;
  }

  hasLease(): boolean {
    return this.lease;
  }

  confirmLeadership(confirmed: (leads: boolean) => void): void {
    this.#asked.push(confirmed);
  }

  confirmDuring(read: () => void): void {
    read();
  }

  // --- For tests ------------------------------------------------------------------------------------------------

  lead(): void {
    this.engine.electionWon();
    this.engine.startLeading();
  }

  /** Real proposals may be lost or kept. Here they are lost. */
  loseLeadership(): void {
    this.proposed.length = 0;
    this.engine.stopLeading(leadershipLost);
    this.turn();
  }

  /** A client without a database. */
  client(user: string = MEMBER_IDENTITY): EngineClient {
    return new EngineClient(this.#node, user);
  }

  connect(name: string, user?: string): EngineClient {
    const client = this.client(user);
    client.send(requests.open(name));
    assert.deepEqual(client.take(), { kind: 'other', name: 'db' });
    return client;
  }

  connectMany(name: string, count: number): EngineClient[] {
    return Array.from({ length: count }, () => this.connect(name));
  }

  database(name: string): ReplicatedDatabase {
    const database = this.engine.databases.get(name);
    assert.ok(database !== undefined, `database ${name}`);
    return database;
  }

  /** Runs all pending work that needs neither the log nor time. */
  turn(): void {
    while (this.clock.turn());
  }

  /** Waits until a condition holds. Needed while runners start: their code is loaded in real time. */
  async until(condition: () => boolean): Promise<void> {
    // The simulated time that a thread needs to start.
    this.clock.pass(200);
    for (; !condition(); await setImmediate()) this.settle();
  }

  /** Commits what was proposed so far. */
  commit(): void {
    const entries = this.proposed.splice(0);
    if (entries.length > 0) this.engine.appendStored();
    for (const { index, data } of entries) {
      this.engine.apply(index, isForkCommand(data) ? data : undefined);
      this.log.push(data);
    }
  }

  /** Applies another engine's committed commands, starting at the first unapplied one. */
  follow(leader: EngineWorld): void {
    for (const data of leader.log.slice(this.log.length)) this.apply(data);
  }

  /** Applies a command that comes from elsewhere. */
  apply(data: Uint8Array): void {
    this.engine.apply(++this.#lastIndex, data);
    this.log.push(data);
  }

  /** Commits until nothing is pending. */
  settle(): void {
    for (;;) {
      this.turn();
      // An append may be waiting for more lock holders.
      if (
        [...this.engine.databases.values()].some(
          ({ expectsMoreWrites, batches }) => expectsMoreWrites && !batches.isEmpty,
        )
      ) {
        this.clock.pass(HOLD_MS);
        this.turn();
      }
      if (this.proposed.length === 0) return;
      this.commit();
    }
  }

  /** Resolves the pending leadership checks. Returns whether there were any. */
  confirm(leads: boolean): boolean {
    const asked = this.#asked.splice(0);
    for (const confirmed of asked) confirmed(leads);
    this.turn();
    return asked.length > 0;
  }

  /** Runs SQL for one client, and returns the response. */
  exec(client: EngineClient, sql: string, ...values: readonly Bound[]): Outcome {
    client.exec(sql, ...values);
    this.settle();
    return client.take();
  }

  query(client: EngineClient, sql: string, ...values: readonly Bound[]): Plain[][] {
    client.query(sql, ...values);
    this.settle();
    const answer = client.take();
    assert.ok(answer.kind === 'rows', answer.kind === 'failure' ? answer.message : answer.kind);
    return answer.rows;
  }

  /** Closes the engine, which must be healthy. */
  close(): void {
    assert.deepEqual(this.errors, []);
    assert.equal(this.engine.sqlite.vfs.internalError, undefined, 'no callback failed');
    this.engine.close();
  }
}
