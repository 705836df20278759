/**
 * The program of the thread in which a synchronous program has its node. The node serves other members whatever the
 * program does, so programs that wait for each other's nodes cannot block each other.
 */

import type { MessagePort } from 'node:worker_threads';
import { connect, type Client, type ConnectOptions } from '../../client/index.ts';
import { sleep, type BroughtPages } from '../../client/internal.ts';
import type { ThreadHost, ThreadPort } from '../../host/index.ts';
import { DqliteError } from '../../lib/errors.ts';
import { Node } from '../../node/index.ts';
import { Copies } from './copies.ts';
import { failedOf } from './failures.ts';
import {
  ANSWERS,
  ENDED,
  PULSE,
  WORK,
  WORKER,
  type Answer,
  type Begun,
  type Notice,
  type Opening,
  type Request,
  type Share,
  type Start,
  type Started,
} from '../cluster/messages.ts';
import type { ThreadNodeOptions } from '../cluster/options.ts';
import type { Held, OwnCopy } from './own-copy.ts';
import { Session } from './session.ts';
import { leaderFound, START_MS } from './start.ts';
import { succeedTo } from './succession.ts';

const PULSE_MS = 500;
const PAUSE_MS = 50;
/** So often the leader hears of a program that works in a transaction. Otherwise it would end it after a while. */
const STAY_MS = 5000;
/** The least that a statement waits for a leader: a program may want to wait for no lock. */
const LEADER_MS = 5000;
/** A program that waits for locks for less than this expects them, and deals with them itself. */
const PATIENT_MS = 5000;
/** The least that a call waits for the copy, whatever its `timeout` is. */
const CATCH_UP_MS = 1000;

/** Called by the host of the thread. */
export function main(_port: ThreadPort, { clock }: ThreadHost): (message: unknown) => void {
  let thread: SyncThread | undefined;
  return message => {
    const received = message as Start | Request | Share | Started;
    if (received.kind === 'start') thread = new SyncThread(received, clock);
    else if (received.kind === 'share') thread!.share(received);
    else if (received.kind === 'started') thread!.started();
    else void thread!.received(received);
  };
}

/** A database that the program has opened. */
interface Opened {
  readonly session: Session;
  readonly database: string;
  client: Client;
}

class SyncThread {
  readonly #answers: MessagePort;
  readonly #signs: Int32Array;
  readonly #clock: ThreadHost['clock'];
  readonly #options: ThreadNodeOptions;
  readonly #opened = new Map<number, Opened>();
  readonly #copies: Copies;
  #lastId = 0;
  #isStarting = true;
  /** Undefined: the node of this directory runs in another process or thread. */
  #node: Node | undefined = undefined;
  #starting: Promise<boolean> | undefined = undefined;
  /** The versions that are held for transactions of the program. */
  readonly #held = new Map<Session, Held>();
  /** The databases that have worked in transactions since the leaders last heard of them, by their ids. */
  readonly #workers = new Set<number>();
  #work = 0;
  #stayedMs = 0;

  constructor({ options, answers, signs }: Start, clock: ThreadHost['clock']) {
    this.#answers = answers;
    this.#signs = signs;
    this.#clock = clock;
    this.#options = options;
    this.#copies = new Copies(options, clock, () => void this.#takeDirectory().catch(() => false));
    process.once('exit', () => {
      Atomics.store(signs, ENDED, 1);
      Atomics.notify(signs, ANSWERS);
    });
    this.#beat();
    void this.#do(undefined, () => this.#start());
  }

  #beat(): void {
    Atomics.add(this.#signs, PULSE, 1);
    this.#clock.setTimer(PULSE_MS, () => this.#beat());
    const work = Atomics.load(this.#signs, WORK);
    if (work !== this.#work || work % 2 === 1) this.#workers.add(Atomics.load(this.#signs, WORKER));
    this.#work = work;
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#stayedMs < STAY_MS) return;
    this.#stayedMs = nowMs;
    for (const id of this.#workers) {
      const session = this.#opened.get(id)?.session;
      // If that fails, the program hears of it at its COMMIT.
      if (session !== undefined && this.#held.has(session)) session.stay().catch(() => {});
    }
    this.#workers.clear();
  }

  async #start(): Promise<void> {
    await this.#takeDirectory();
    const connect = async (acquireTimeoutMs: number): Promise<Client> => {
      // The process that had the node may have ended meanwhile.
      if (this.#node === undefined) await this.#takeDirectory().catch(() => false);
      return this.#connect('dqlite-node-sync', { acquireTimeoutMs });
    };
    const { join, address } = this.#options;
    const founder = join === undefined ? undefined : (join[0] ?? address);
    await leaderFound({ clock: this.#clock, connect, founder, report: this.#report });
  }

  /** The program prints it: this thread cannot while that one waits. */
  readonly #report = (notice: string): void => this.#send({ notice });

  #send(message: Answer | Notice): void {
    this.#answers.postMessage(message);
    Atomics.add(this.#signs, ANSWERS, 1);
    Atomics.notify(this.#signs, ANSWERS);
  }

  /** From now on, others may wait for the program. */
  started(): void {
    this.#isStarting = false;
    for (const { session } of this.#opened.values()) session.leastMs = 0;
  }

  /** Starts the node, unless it runs in another process or thread. Returns whether it has started. */
  #takeDirectory(): Promise<boolean> {
    this.#starting ??= this.#startNode().finally(() => (this.#starting = undefined));
    return this.#starting;
  }

  async #startNode(): Promise<boolean> {
    if (this.#node !== undefined) return true;
    const onFailure = (error: unknown): void => {
      // Without its node this thread is of no use. The program hears of it at its next call.
      console.error('the node has stopped', error);
      process.exit(1);
    };
    try {
      this.#node = await Node.start({ ...this.#options, thread: false, dedicatedThread: true, onFailure });
      return true;
    } catch (error) {
      if (error instanceof DqliteError && error.code === 'LOCKED') return false;
      throw error;
    }
  }

  #connect(database: string, options: Omit<ConnectOptions, 'servers' | 'database'>): Promise<Client> {
    if (this.#node !== undefined) return this.#node.connect(database, options);
    const { address, join = [], secret, secretFile, tls } = this.#options;
    return connect({ ...options, database, servers: [address, ...join], secret, secretFile, tls });
  }

  /** The port is closed if there is no copy here. Then the program reads by message. */
  share({ database, port }: Share): void {
    const copy = this.#copyOf(database);
    if (copy === undefined) port.close();
    else copy.share(database, port);
  }

  /** The node can start long after the databases were opened, when the process that had it has ended. */
  #copyOf(database: string): OwnCopy | undefined {
    if (this.#node !== undefined) this.#copies.nodeIsHere(this.#node, database);
    return this.#copies.of(database);
  }

  async received({ method, values }: Request): Promise<void> {
    if (method === 'open') return this.#do(undefined, () => this.#open(values[0] as Opening));
    if (method === 'end') return this.#do(undefined, () => this.#end());
    const [id, ...rest] = values as [number, ...never[]];
    const opened = this.#opened.get(id)!;
    const { session, database } = opened;
    const call = session[method as 'run'] as (...values: never[]) => Promise<unknown>;
    const work = (): Promise<unknown> => {
      if (method === 'begin') return this.#begin(opened);
      if (method === 'copy') return this.#copy(opened);
      if (method === 'wait') return this.#wait(opened, rest[0]!);
      if (method === 'commit') return this.#commit(opened, rest[0]!);
      return Reflect.apply(call, session, rest);
    };
    if (method !== 'close') {
      if (this.#node === undefined) this.#copies.used(database, () => opened.client);
      return this.#do(opened, work);
    }
    this.#opened.delete(id);
    this.#letGo(session);
    // Nothing will be read, so nothing has to arrive here first.
    return this.#do(undefined, work);
  }

  async #do(opened: Opened | undefined, work: () => Promise<unknown>): Promise<void> {
    const startMs = this.#clock.monotonicMs();
    const session = opened?.session;
    const takePlace = (): Promise<boolean> => this.#takeDirectory().catch(() => false);
    const stop = this.#node === undefined ? succeedTo(this.#options, this.#clock, takePlace) : undefined;
    let answer: Pick<Answer, 'value' | 'failed'>;
    try {
      answer = { value: await work(), failed: undefined };
    } catch (error) {
      const failed = failedOf(error, session?.outcome);
      // The process that had the node may have ended, and no other one has it.
      const isRepeatable = failed.code === 'SQLITE_BUSY' && failed.isWithoutLeader && this.#node === undefined;
      if (isRepeatable && (await takePlace())) return this.#do(opened, work);
      answer = { value: undefined, failed };
    } finally {
      stop?.();
    }
    const inTransaction = session?.inTransaction ?? false;
    if (!inTransaction && session !== undefined) this.#letGo(session);
    const copy = opened === undefined ? undefined : this.#copyOf(opened.database);
    if (copy !== undefined && !inTransaction) await this.#catchUp(session!, copy, startMs);
    if (session !== undefined) session.index = undefined;
    this.#send({ ...answer, inTransaction, isBehind: copy?.isBehind ?? true });
  }

  /** Lets the copy catch up with what the call that began at `startMs` has written. */
  async #catchUp(session: Session, copy: OwnCopy, startMs: number): Promise<void> {
    // A node has applied a write before it acknowledges it.
    const isMissing = session.hasWritten && !this.#isAtOwnNode(session);
    session.hasWritten = false;
    if (!isMissing && (!copy.isBehind || copy.isCatchingUp)) return;
    const endMs = Math.max(startMs + session.timeoutMs, this.#clock.monotonicMs() + CATCH_UP_MS);
    const caughtUp = copy.catchUp(endMs, session.index);
    // Until a copy of another process has it, the leader runs the reads.
    if (this.#node !== undefined || session.isHolding) await caughtUp;
  }

  #isAtOwnNode({ answeredBy }: Session): boolean {
    return answeredBy !== undefined && answeredBy === this.#node?.address;
  }

  /** Lets the program run a transaction on its copy, when that has everything before it. */
  async #begin(opened: Opened): Promise<Begun | undefined> {
    const { session, database } = opened;
    const endMs = this.#clock.monotonicMs() + Math.max(session.timeoutMs, LEADER_MS);
    const copy = this.#copyOf(database);
    const begun = await session.begin(copy?.member);
    if (begun === undefined || copy === undefined) return undefined;
    await copy.catchUp(endMs, begun.index);
    const held = copy.isBehind ? undefined : copy.hold(database);
    if (held === undefined) return undefined;
    this.#held.set(session, held);
    const { table, version } = held;
    return { table, version, counters: begun.counters };
  }

  #commit({ session, database }: Opened, brought: BroughtPages): Promise<void> {
    const member = this.#isAtOwnNode(session) ? undefined : this.#copyOf(database)?.member;
    return session.commit(brought, this.#held.get(session)!.index, member);
  }

  /** Makes sure that there is a copy of the database here, if that is possible. */
  async #copy(opened: Opened): Promise<void> {
    const { database, session } = opened;
    if (this.#node !== undefined) return;
    const endMs = this.#clock.monotonicMs() + Math.max(session.timeoutMs, LEADER_MS);
    const isDone = async (): Promise<boolean> =>
      (await this.#copies.need(database, () => opened.client)) || this.#copies.of(database) !== undefined;
    // The process with the node may have ended. Then this one takes its place, or another one does.
    while (
      !(await isDone()) &&
      !(await this.#takeDirectory().catch(() => false)) &&
      this.#clock.monotonicMs() < endMs
    ) {
      await sleep(this.#clock, PAUSE_MS);
    }
    await this.#copyOf(database)?.catchUp(this.#clock.monotonicMs() + session.timeoutMs, undefined);
    session.hasWritten = false;
  }

  #letGo(session: Session): void {
    this.#held.get(session)?.release();
    this.#held.delete(session);
  }

  async #open({ database, timeoutMs, isReadOnly }: Opening): Promise<number> {
    const client = await this.#clientOf(database, timeoutMs);
    const session = new Session(client, this.#clock, timeoutMs, isReadOnly, this.#report);
    session.leaderMs = LEADER_MS;
    if (this.#isStarting && timeoutMs >= PATIENT_MS) session.leastMs = START_MS;
    this.#opened.set(++this.#lastId, { session, database, client });
    return this.#lastId;
  }

  #clientOf(database: string, timeoutMs: number): Promise<Client> {
    const acquireTimeoutMs = Math.max(timeoutMs, LEADER_MS);
    return this.#connect(database, {
      acquireTimeoutMs,
      lockTimeoutMs: timeoutMs,
      integers: 'bigint',
      maxConnections: 2,
    });
  }

  async #wait(opened: Opened, timeoutMs: number): Promise<void> {
    const { session, database } = opened;
    if (timeoutMs < PATIENT_MS) session.leastMs = 0;
    opened.client = await session.use(await this.#clientOf(database, timeoutMs), timeoutMs);
  }

  async #end(): Promise<void> {
    await Promise.all([this.#copies.close(), ...[...this.#opened.values()].map(({ session }) => session.close())]);
    await this.#node?.close();
  }
}
