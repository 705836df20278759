/**
 * A process with the synchronous driver in the simulator. Everything in the driver's node thread is the real code
 * (`OpenDatabases`), and so is SQLite on the shared pages (`LocalConnection`). The application's thread cannot block here, so this
 * file makes the calls that `ReplicatedConnection` and `LocalTransaction` make, with `await`.
 */

import { Client } from '../../src/client/client.ts';
import { scanSql } from '../../src/base/sql/statements.ts';
import type { Node } from '../../src/node/index.ts';
import type { SimulatedHost } from '../../src/base/simulation/index.ts';
import type {
  DriverArguments,
  CallReply,
  DriverMethod,
  MethodResult,
} from '../../src/drivers/sync/replicated/messages.ts';
import { LocalConnection, INVALIDATED } from '../../src/drivers/sync/replicated/local-connection.ts';
import { SqlFailure } from '../../src/drivers/sync/connection.ts';
import { OpenDatabases } from '../../src/drivers/sync/thread/databases.ts';
import { EvidenceConnection } from '../../src/drivers/sync/thread/evidence-connection.ts';
import { withSampler } from './evidence/reader.ts';
import type { SyncAnswer, SyncOrder, SyncStatement } from '../support/sync/client.ts';
import type { ClusterWorld, Member } from './cluster-world.ts';
import type { SyncApplication } from './sync-worker.ts';
import { MirrorStream } from '../../src/drivers/sync/thread/mirror-stream.ts';
import { sleep } from '../../src/base/host/index.ts';

const TIMEOUT_MS = 1000;
/** A call may wait for several leaders, one after the other. */
const ANSWER_MS = 180_000;

const failure = (code: string): SqlFailure => new SqlFailure(code, code, undefined, false);

class Process {
  readonly #host: SimulatedHost;
  readonly #databases: OpenDatabases;
  readonly #database: string;
  readonly #near: LocalConnection;
  readonly #count: (what: string) => void;
  #id: Promise<CallReply> | undefined = undefined;
  #state: Pick<CallReply, 'isReplicaBehind' | 'inTransaction'> = { isReplicaBehind: true, inTransaction: false };
  #isSoleVoter = false;
  #isKilled = false;

  /** A primary process has `node`. A secondary one mirrors the member. */
  constructor(
    world: ClusterWorld,
    member: Member,
    node: Node | undefined,
    database: string,
    count: (what: string) => void,
  ) {
    const host = (this.#host = node === undefined ? world.clientHost : member.host);
    this.#database = database;
    this.#count = count;
    const { ask } = new EvidenceConnection(host.clock, member.address, () => host.net);
    const secondaryHost = withSampler(host, member.address, ask);
    // A replaced machine repeats its random numbers, but two connections must never have the same tag.
    const salt = Math.floor(world.scheduler.nowMs);
    this.#databases = new OpenDatabases({
      clock: host.clock,
      random: { uint32: () => (host.random.uint32() ^ salt) >>> 0, fill: bytes => host.random.fill(bytes) },
      node: () => node,
      tryStartNode: async () => node !== undefined,
      startNodeIfLost: () => () => {},
      connect: async (name, options) =>
        node?.connect(name, options) ??
        Client.create({ ...options, servers: world.servers, database: name }, secondaryHost),
      follow: (wanted, receiver) => MirrorStream.open(host.net, member.address, wanted, receiver),
      report: () => {},
      publishSoleVoter: isSoleVoter => (this.#isSoleVoter = isSoleVoter),
    });
    this.#databases.markStarted();
    this.#near = new LocalConnection(port => this.#databases.share(database, port), host.blockingFile);
  }

  kill(): void {
    this.#isKilled = true;
    this.#near.close();
  }

  /** A process that was killed does not continue. */
  async #alive<T>(work: Promise<T>): Promise<T> {
    const result = await work;
    return this.#isKilled ? new Promise(() => {}) : result;
  }

  async #call<M extends DriverMethod>(method: M, ...values: DriverArguments<M>): Promise<MethodResult<M>> {
    const opening = { database: this.#database, timeoutMs: TIMEOUT_MS, isReadOnly: false };
    const { value: id } = await this.#alive(
      (this.#id ??= this.#databases.respond(() => this.#databases.open(opening))),
    );
    const { value, failed, ...state } = await this.#alive(this.#databases.call(id as number, method, ...values));
    this.#state = state;
    if (failed === undefined) return value as MethodResult<M>;
    throw new SqlFailure(failed.message, failed.code, failed.sqliteCode, failed.committed);
  }

  async execute(order: SyncOrder): Promise<SyncAnswer> {
    try {
      return { results: order.isTransaction === true ? await this.#transact(order) : [await this.#single(order)] };
    } catch (error) {
      if (!(error instanceof SqlFailure)) throw error;
      if (this.#state.inTransaction) await this.#call('run', 'ROLLBACK', []).catch(() => {});
      return { error: { code: error.code, message: error.message, committed: error.committed } };
    }
  }

  async #single({ statements: [statement], isScript, reads }: SyncOrder): Promise<unknown> {
    const [sql] = statement!;
    if (isScript === true) return this.#call('script', sql);
    if (!scanSql(sql).statements[0]!.isRead) return this.#atLeader(statement!);
    if (reads === undefined) return (await this.#readConfirmed(sql)) ?? this.#atLeader(statement!);
    if (reads === 'local') return this.#readHere(sql) ?? this.#atLeader(statement!);
    // The path of a read that calls a user function.
    await this.#call('blockWriters');
    const rows = this.#readHere(sql);
    await this.#call('unblockWriters');
    return rows ?? this.#atLeader(statement!);
  }

  async #readConfirmed(sql: string): Promise<unknown> {
    const isCurrent = this.#isSoleVoter && !this.#state.isReplicaBehind;
    if (!isCurrent && (await this.#call('confirm', false)) !== 'current') return undefined;
    const rows = this.#readHere(sql);
    if (rows !== undefined) this.#count('confirmed reads on a local replica');
    return rows;
  }

  #readHere(sql: string): unknown {
    const found = this.#state.isReplicaBehind ? undefined : this.#near.rows(sql, [], true, Infinity);
    if (found === undefined || found === INVALIDATED) return undefined;
    this.#count('sync reads on a local replica');
    return found.rows;
  }

  async #atLeader([sql, ...values]: SyncStatement): Promise<unknown> {
    if (!scanSql(sql).statements[0]!.returnsRows) return this.#call('run', sql, values);
    return (await this.#call('rows', sql, values, Infinity)).rows;
  }

  async #transact({ statements, pauseMs = 0 }: SyncOrder): Promise<unknown[]> {
    const near = this.#near;
    if (!near.hasReplica) {
      await this.#call('ensureReplica');
      near.reopen();
    }
    const begun = await this.#call('begin', true);
    const pause = (): Promise<void> => this.#alive(sleep(this.#host.clock, pauseMs, true));
    const results: unknown[] = [];
    if (begun === undefined || !near.begin(begun, begun.counters)) {
      for (const statement of statements) results.push(await this.#atLeader(statement));
      await pause();
      await this.#call('run', 'COMMIT', []);
      return results;
    }
    try {
      near.runTransactionControl('BEGIN');
      for (const [i, [sql, ...values]] of statements.entries()) {
        if (i === 1) await pause();
        const isRead = scanSql(sql).statements[0]!.isRead;
        results.push(isRead ? near.rowsInTransaction(sql, values, true, Infinity).rows : near.run(sql, values));
      }
      if (near.hasLostLock) throw failure('SQLITE_ABORT_ROLLBACK');
      near.runTransactionControl('COMMIT');
    } catch (error) {
      const isLost = near.hasLostLock;
      await this.#call('rollBack', near.end().counters);
      throw isLost ? failure('SQLITE_ABORT_ROLLBACK') : error;
    }
    const { written, counters } = near.end();
    await (written === undefined
      ? this.#call('rollBack', counters)
      : this.#call('commit', { ...written, ...counters }));
    if (written !== undefined) this.#count('shipped transactions');
    return results;
  }
}

/** The application on a member's machine. A primary process exits with its node, and a secondary one keeps running. */
export class SimulatedApplication implements SyncApplication {
  readonly #world: ClusterWorld;
  readonly #member: Member;
  readonly #start: () => Process;
  readonly #isPrimary: boolean;
  #process: Process | undefined = undefined;
  #ended: Promise<undefined> = new Promise(() => {});
  life = 0;

  constructor(
    world: ClusterWorld,
    member: Member,
    role: 'primary' | 'secondary',
    database: string,
    count: (what: string) => void,
  ) {
    this.#world = world;
    this.#member = member;
    this.#isPrimary = role === 'primary';
    this.#start = () => new Process(world, member, this.#isPrimary ? member.node : undefined, database, count);
  }

  async execute(order: SyncOrder): Promise<SyncAnswer | undefined> {
    if (this.#process === undefined) {
      if (this.#isPrimary && this.#member.node === undefined) return undefined;
      this.#process = this.#start();
      if (this.#isPrimary) this.#ended = new Promise(resolve => this.#member.whenEnded(() => resolve(this.close())));
    }
    const answer = Promise.race([this.#process.execute(order), this.#ended]);
    return this.#world.answered(answer, `the application on ${this.#member.machine}`, ANSWER_MS);
  }

  close(): undefined {
    this.#process?.kill();
    this.#process = undefined;
    this.life++;
  }
}
