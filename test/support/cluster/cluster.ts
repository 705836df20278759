/** Local clusters of our nodes: either in this process, where each node can be partitioned, or as child processes. */

import assert from 'node:assert/strict';
import path from 'node:path';
import {
  administer,
  connect,
  DqliteError,
  type Client,
  type Cluster,
  type ConnectOptions,
  type ServerRole,
} from '../../../src/client/index.ts';
import { nodejsHost } from '../../../src/base/host/node.ts';
import type { Connection as Socket, Host, Logger, Net } from '../../../src/base/host/types.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { freePort } from '../ports.ts';
import { isFirstStart, serve, type ServedNode } from './serve.ts';
import { STEADY_PATHS } from './timing.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';
import { until } from '../wait.ts';

const DEADLINE_MS = 30_000;

export interface Address {
  readonly id: bigint;
  readonly address: string;
}

/** Operations that all kinds of cluster share. */
export abstract class AnyCluster {
  readonly scope: Scope;
  abstract readonly members: readonly Pick<Address, 'address'>[];

  constructor(scope: Scope) {
    this.scope = scope;
  }

  get servers(): string[] {
    return this.members.map(({ address }) => address);
  }

  /** The secret of the cluster, if it has one. */
  get secret(): string | undefined {
    return undefined;
  }

  get admin(): Cluster {
    return administer({ servers: this.servers, secret: this.secret, acquireTimeoutMs: DEADLINE_MS });
  }

  async client(database: string, options: Partial<ConnectOptions> = {}): Promise<Client> {
    const { servers, secret } = this;
    const client = await connect({ servers, secret, database, acquireTimeoutMs: DEADLINE_MS, ...options });
    this.scope.after(() => client.close({ timeoutMs: 100 }));
    return client;
  }

  /** Waits until the database is byte-identical on all given nodes, and returns it. */
  async same(database: string, members: AnyCluster['members'] = this.members): Promise<Uint8Array> {
    const { admin } = this;
    let first: Uint8Array = new Uint8Array();
    await until(
      async () => {
        const all = members.map(async ({ address }) => {
          try {
            return Buffer.concat((await admin.dump(database, address)).map(({ content }) => content));
          } catch (error) {
            if (error instanceof DqliteError) return Buffer.alloc(0);
            throw error;
          }
        });
        const dumps = await Promise.all(all);
        first = dumps[0]!;
        return dumps.every(dump => dump.length > 0 && dump.equals(first));
      },
      `${database} is the same on all nodes`,
      DEADLINE_MS,
    );
    return first;
  }

  async roles(): Promise<Record<string, ServerRole>> {
    const servers = await this.admin.servers();
    return Object.fromEntries(servers.map(({ id, role }) => [String(id), role]));
  }
}

// --- In this process ----------------------------------------------------------------------------------------------

/** Refuses and breaks connections to some addresses. */
export class CuttableNet implements Net {
  readonly #net: Net;
  readonly #open = new Map<Socket, string>();
  readonly #cut = new Set<string>();
  #awaited = '';
  #hasArrived = false;

  constructor(net: Net) {
    this.#net = net;
  }

  listen(...[address, accept]: Parameters<Net['listen']>): ReturnType<Net['listen']> {
    return this.#net.listen(address, connection => {
      const handlers = accept(connection);
      return {
        received: bytes => {
          this.#hasArrived ||= this.#awaited !== '' && Buffer.from(bytes).includes(this.#awaited);
          handlers.received(bytes);
        },
        drained: () => handlers.drained(),
        ended: () => handlers.ended(),
        closed: error => handlers.closed(error),
      };
    });
  }

  /** Returns a function that checks whether this text has since arrived from a client or a member. */
  await(text: string): () => boolean {
    this.#awaited = text;
    this.#hasArrived = false;
    return () => this.#hasArrived;
  }

  flush(): void {
    this.#net.flush();
  }

  async connect(address: string, timeoutMs: number): ReturnType<Net['connect']> {
    const refused = (): DqliteError => new DqliteError('CONNECTION', `${address} is cut off`);
    if (this.#cut.has(address)) throw refused();
    const attach = await this.#net.connect(address, timeoutMs);
    return handlers => {
      const connection = attach({
        received: bytes => handlers.received(bytes),
        drained: () => handlers.drained(),
        ended: () => handlers.ended(),
        closed: error => {
          this.#open.delete(connection);
          handlers.closed(error);
        },
      });
      this.#open.set(connection, address);
      if (this.#cut.has(address)) connection.destroy();
      return connection;
    };
  }

  cut(address: string): void {
    this.#cut.add(address);
    for (const [connection, to] of this.#open) if (to === address) connection.destroy();
  }

  mend(): void {
    this.#cut.clear();
  }

  /** Breaks all connections. */
  reset(): void {
    for (const connection of this.#open.keys()) connection.destroy();
  }
}

export type MemberOptions = Partial<Omit<NodeOptions, 'host' | 'id' | 'address' | 'directory'>>;

export class Member implements Address {
  readonly id: bigint;
  readonly address: string;
  readonly directory: string;
  readonly net: CuttableNet;
  readonly warnings: string[] = [];
  /** Messages logged at the info level. */
  readonly news: string[] = [];
  readonly #options: MemberOptions;
  #node: Node | undefined = undefined;

  constructor(id: bigint, address: string, directory: string, options: MemberOptions) {
    this.id = id;
    this.address = address;
    this.directory = directory;
    this.net = new CuttableNet(nodejsHost().net);
    this.#options = options;
  }

  get node(): Node {
    assert.ok(this.#node !== undefined, `node ${this.id} runs`);
    return this.#node;
  }

  get isRunning(): boolean {
    return this.#node !== undefined;
  }

  async start(options: MemberOptions = {}): Promise<void> {
    const { id, address, directory, net } = this;
    const host: Host = { ...nodejsHost(), net };
    const isNew = options.join === undefined && isFirstStart(id, directory);
    const given = { ...this.#options, ...options };
    this.#node = await Node.start({
      ...{ id, new: isNew, address, directory, host, logger: this.#logger() },
      ...{ ...given, engine: { ...STEADY_PATHS, ...given.engine } },
    });
  }

  async stop(): Promise<void> {
    const node = this.#node;
    this.#node = undefined;
    await node?.close();
  }

  #logger(): Logger {
    const keep =
      (list: string[]) =>
      (fields: object, message: string): void =>
        void list.push(`${message} ${Object.values(fields).map(String).join(' ')}`);
    const warn = keep(this.warnings);
    return { debug() {}, info: keep(this.news), warn, error: warn, fatal: warn };
  }
}

export class TestCluster extends AnyCluster {
  readonly #all: Member[] = [];
  readonly #options: MemberOptions;

  private constructor(scope: Scope, options: MemberOptions) {
    super(scope);
    this.#options = options;
    scope.after(async () => {
      for (const member of this.#all) await member.stop();
    });
  }

  /** Bootstraps a cluster with this many voters. Its nodes stop when the test ends, and the test fails if one of them has failed. */
  static async start(scope: Scope, voters: number, options: MemberOptions = {}): Promise<TestCluster> {
    const cluster = new TestCluster(scope, options);
    await cluster.prepare().then(member => member.start());
    for (let number = 2; number <= voters; number++) await cluster.join('voter');
    return cluster;
  }

  override get members(): readonly Member[] {
    return this.#all;
  }

  override get secret(): string | undefined {
    return this.#options.secret;
  }

  get running(): Member[] {
    return this.#all.filter(({ isRunning }) => isRunning);
  }

  /** Creates a node that is not running and belongs to no cluster. */
  async prepare(): Promise<Member> {
    const address = `127.0.0.1:${await freePort()}`;
    const id = BigInt(this.#all.length + 1);
    const member = new Member(id, address, temporaryDirectory(this.scope), this.#options);
    this.#all.push(member);
    return member;
  }

  /** A new node with a role. */
  async join(role: ServerRole, options: MemberOptions = {}): Promise<Member> {
    const member = await this.prepare();
    await member.start(options);
    await this.admin.add({ id: member.id, address: member.address, role });
    return member;
  }

  /** Waits until there is exactly one leader that the others know of, and returns it. */
  async leader(among: () => readonly Member[] = () => this.running): Promise<Member> {
    let leader: Member | undefined;
    await until(() => (leader = among().find(({ node }) => node.isLeader)) !== undefined, 'a node leads', DEADLINE_MS);
    return leader!;
  }

  async follower(): Promise<Member> {
    const leader = await this.leader();
    return this.running.find(member => member !== leader)!;
  }

  /** Breaks all connections between a node and the other nodes; its clients keep theirs. */
  isolate(member: Member): void {
    for (const other of this.#all) {
      if (other === member) continue;
      member.net.cut(other.address);
      other.net.cut(member.address);
    }
  }

  mend(): void {
    for (const { net } of this.#all) net.mend();
  }

  /** Waits until all running nodes have applied what the leader has committed. */
  async caughtUp(): Promise<void> {
    await until(
      async () => {
        const commits = this.running.map(({ node }) => node.metrics().commitIndex);
        return commits.every(index => index === commits[0]);
      },
      'all nodes are at the same index',
      DEADLINE_MS,
    );
  }
}

// --- Processes ----------------------------------------------------------------------------------------------------

interface ServedMember extends Address {
  readonly directory: string;
  server: ServedNode;
}

/** Returns additional environment variables for a start of the node with this data directory. */
type EnvironmentOf = (directory: string) => NodeJS.ProcessEnv;

export class ServedCluster extends AnyCluster {
  override readonly members: ServedMember[] = [];
  readonly #args: readonly string[];
  readonly #environmentOf: EnvironmentOf;

  private constructor(scope: Scope, args: readonly string[], environmentOf: EnvironmentOf) {
    super(scope);
    this.#args = args;
    this.#environmentOf = environmentOf;
  }

  static async start(
    scope: Scope,
    voters: number,
    args: readonly string[] = [],
    environmentOf: EnvironmentOf = () => ({}),
  ): Promise<ServedCluster> {
    const cluster = new ServedCluster(scope, args, environmentOf);
    for (let number = 1; number <= voters; number++) await cluster.join(`127.0.0.1:${await freePort()}`);
    return cluster;
  }

  /** Adds a voter. The first one bootstraps the cluster. */
  async join(address: string): Promise<ServedMember> {
    const id = BigInt(this.members.length + 1);
    const directory = path.join(temporaryDirectory(this.scope), 'data');
    const member = { id, address, directory, server: await this.#serve(id, address, directory) };
    this.members.push(member);
    if (id > 1n) await this.admin.add({ id, address, role: 'voter' });
    return member;
  }

  async leader(): Promise<ServedMember> {
    const { id } = await this.admin.leader();
    return this.members.find(member => member.id === id)!;
  }

  async restart(member: ServedMember): Promise<void> {
    member.server = await this.#serve(member.id, member.address, member.directory);
  }

  #serve(id: bigint, address: string, directory: string): Promise<ServedNode> {
    const env = { ...process.env, ...this.#environmentOf(directory) };
    return serve(this.scope, { id, address, directory, env, args: this.#args });
  }
}

/** Returns each member's HTTP address, if the cluster was started with `--http`. */
export async function httpAddresses(cluster: ServedCluster): Promise<string[]> {
  const lines = cluster.members.map(({ server }) => server.child.line(/^http /, DEADLINE_MS));
  return (await Promise.all(lines)).map(line => line.slice('http '.length));
}

// --- A load -------------------------------------------------------------------------------------------------------

/** Writers that number their writes, and record the reported outcome of each. */
export class NumberedWrites {
  readonly #client: Client;
  readonly #acknowledged: string[] = [];
  readonly #doubtful: string[] = [];
  readonly #absent: string[] = [];
  readonly #finished: Promise<unknown>;
  #stopping = false;
  /** The longest time between two acknowledgements. */
  longestGapMs = 0;
  #lastMs: number;

  private constructor(client: Client, writers: number) {
    this.#client = client;
    this.#lastMs = performance.now();
    this.#finished = Promise.all(Array.from({ length: writers }, (_, writer) => this.#write(writer)));
    this.#finished.catch(() => {});
  }

  static async start(client: Client, writers: number): Promise<NumberedWrites> {
    for (let isThere = false; !isThere;) {
      try {
        await client.exec('CREATE TABLE IF NOT EXISTS written (number TEXT, payload TEXT)');
        isThere = true;
      } catch (error) {
        // On a busy machine, the leader may change at this point.
        if (!(error instanceof DqliteError) || error.committed !== 'unknown') throw error;
      }
    }
    return new NumberedWrites(client, writers);
  }

  get acknowledged(): number {
    return this.#acknowledged.length;
  }

  get doubtful(): number {
    return this.#doubtful.length;
  }

  /** Resolves when this many more writes are acknowledged. */
  more(count: number): Promise<void> {
    const wanted = this.acknowledged + count;
    return until(() => this.acknowledged >= wanted, `${count} more writes`, DEADLINE_MS);
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#finished;
  }

  /** Checks that acknowledged writes exist exactly once, rejected ones do not exist, and in-doubt ones exist at most once. */
  async verify(): Promise<void> {
    const rows = await this.#client.sql<{ number: string }>`SELECT number FROM written`;
    const found = new Map<string, number>();
    for (const { number } of rows) found.set(number, (found.get(number) ?? 0) + 1);
    for (const number of this.#acknowledged) assert.equal(found.get(number), 1, `${number} was acknowledged`);
    for (const number of this.#absent) assert.equal(found.get(number), undefined, `${number} had no effect`);
    for (const number of this.#doubtful) assert.ok((found.get(number) ?? 0) <= 1, `${number} is there twice`);
    const known = new Set([...this.#acknowledged, ...this.#doubtful]);
    for (const number of found.keys()) assert.ok(known.has(number), `${number} was never written`);
  }

  async #write(writer: number): Promise<void> {
    for (let sequence = 0; !this.#stopping; sequence++) {
      const number = `${writer}-${sequence}`;
      try {
        await this.#client.exec('INSERT INTO written VALUES (?, ?)', [number, 'x'.repeat(200)]);
        this.#acknowledge(number);
      } catch (error) {
        // After a failed test its client is closed.
        if (!(error instanceof DqliteError) || error.code === 'CLOSED') throw error;
        if (error.committed === 'unknown') this.#doubtful.push(number);
        else this.#absent.push(number);
      }
    }
  }

  #acknowledge(number: string): void {
    this.#acknowledged.push(number);
    const nowMs = performance.now();
    this.longestGapMs = Math.max(this.longestGapMs, nowMs - this.#lastMs);
    this.#lastMs = nowMs;
  }
}
