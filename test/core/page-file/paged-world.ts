/** Simulated nodes with thresholds of a few pages, and access to the bytes of their files. */

import assert from 'node:assert/strict';
import { Cluster } from '../../../src/client/admin/cluster.ts';
import { LeaderFinder } from '../../../src/client/transport/leader.ts';
import type { Logger } from '../../../src/base/host/types.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import { PAGE_FILE } from '../../../src/core/log/index.ts';
import { dataFileOf, classifySnapshotFiles } from '../../../src/core/log/snapshot-inventory.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { PAGE_SIZE, type StoredVersion } from '../../../src/core/pages/index.ts';
import { decodeRootFile } from '../../../src/core/disk-format/index.ts';
import type { FileContent } from '../../../src/base/simulation/file-content.ts';
import { simulatedHost, type SimulatedHost } from '../../../src/base/simulation/index.ts';
import { DIRECTORY } from '../../simulation/node-world.ts';
import { SimulatedClient, type Value } from '../../simulation/simulated-client.ts';
import { World } from '../../simulation/world.ts';

// Nodes load this lazily. That takes real time, during which the simulation would advance.
await import('../../../src/client/cluster/index.ts');

const THRESHOLDS = { flushBytes: 8 * PAGE_SIZE, spillBytes: 8 * PAGE_SIZE, cacheBytes: PAGE_SIZE };
const SNAPSHOT_ENTRIES = 5;
const POLL_MS = 100;
const CONNECT_MS = 1000;
/** After this time an unused database has no connections with cached pages, and is dormant. */
export const IDLE_MS = 12_000;

/** The text with which a row of `insertRows` begins. */
export const markerOf = (id: number): string => `row-${id}-`;

/** Returns a statement that inserts rows of one page each into table `t`. */
export function insertRows(first: number, last: number): string {
  return `WITH RECURSIVE n(i) AS (SELECT ${first} UNION ALL SELECT i + 1 FROM n WHERE i < ${last})
    INSERT INTO t SELECT i, 'row-' || i || '-' || hex(zeroblob(1500)) FROM n`;
}

export class PagedNode {
  readonly address: string;
  readonly #world: PagedWorld;
  host: SimulatedHost;
  node: Node | undefined = undefined;
  /** Whether the test expects the node to stop with an error. */
  mayCrash = false;
  /** The error with which the node has stopped. */
  failure: unknown = undefined;
  /** Log records, each with its fields. */
  readonly records: string[] = [];

  constructor(world: PagedWorld, machine: string) {
    this.#world = world;
    this.address = `${machine}.example:9001`;
    this.host = simulatedHost({ seed: 1, scheduler: world.scheduler, network: world.network, machine });
  }

  async start({ engine, ...options }: Partial<NodeOptions> = {}): Promise<void> {
    const { nodes } = this.#world;
    const record: Logger['info'] = (fields, message) => {
      this.records.push(`${message} ${JSON.stringify(fields, (_, value) => (typeof value === 'bigint' ? 0 : value))}`);
    };
    this.failure = undefined;
    const starting = Node.start({
      ...(nodes.length === 1 ? { id: 1n } : { join: nodes.map(({ address }) => address), latencyMs: 20 }),
      address: this.address,
      directory: DIRECTORY,
      host: this.host,
      insecure: true,
      snapshotThreshold: SNAPSHOT_ENTRIES,
      snapshotTrailing: 0,
      engine: { ...THRESHOLDS, ...engine },
      logger: { debug() {}, info: record, warn: record, error: record, fatal: record },
      onFailure: error => {
        this.failure = error;
        if (!this.mayCrash) this.#world.crashed(this.address, error);
      },
      ...options,
    });
    this.node = await this.#world.answered(starting, `the start of ${this.address}`);
  }

  async stop(): Promise<void> {
    await this.#world.answered(this.node!.close(), `the stop of ${this.address}`);
    this.cutPower();
  }

  cutPower(): void {
    this.node = undefined;
    this.host = this.host.crash().restart();
  }

  /** Resolves when the node has logged a matching record. */
  logged(pattern: RegExp): Promise<void> {
    return this.#world.until(
      () => this.records.some(record => pattern.test(record)),
      `${this.address} logs ${pattern}`,
    );
  }

  get names(): string[] {
    return [...this.host.files.disk.directory(DIRECTORY)!.names].toSorted();
  }

  file(name: string = PAGE_FILE): FileContent {
    return this.host.files.disk.directory(DIRECTORY)!.get(name)!;
  }

  /** Durably replaces or removes a file, as another program would. */
  put(name: string, content: FileContent | undefined): void {
    const folder = this.host.files.disk.directory(DIRECTORY)!;
    folder.change([[name, content]]);
    folder.markSynced(folder.lastChange);
  }

  bytesOf(name: string): Buffer {
    const bytes = Buffer.alloc(this.file(name).size);
    this.file(name).read(bytes, 0);
    return bytes;
  }

  /** The content of all files, to check that nothing has changed. */
  get directory(): Map<string, Buffer> {
    return new Map(this.names.map(name => [name, this.bytesOf(name)]));
  }

  get newestSnapshot(): string {
    return dataFileOf(classifySnapshotFiles(DIRECTORY, this.names).complete.at(-1)!);
  }

  /** Returns a database as the newest root file has it. */
  stored(database: string): StoredVersion {
    const roots = decodeRootFile(this.bytesOf(this.newestSnapshot));
    return roots.find(({ name }) => Buffer.from(name).toString() === database)!.stored;
  }

  flipBit(offset: number, name: string = PAGE_FILE): void {
    const file = this.file(name);
    file.markSynced(file.write([Uint8Array.of(this.bytesOf(name)[offset]! ^ 1)], offset));
  }

  /** Flips a bit in each copy of a row. */
  damageRow(id: number): void {
    const bytes = this.bytesOf(PAGE_FILE);
    const marker = markerOf(id);
    assert.ok(bytes.includes(marker), `row ${id} is in the page file`);
    for (let at = bytes.indexOf(marker); at !== -1; at = bytes.indexOf(marker, at + 1)) this.flipBit(at + 100);
  }

  damageFirstPage(database: string): void {
    const slot = this.bytesOf(PAGE_FILE).readInt32LE(this.stored(database).root[0]! * PAGE_SIZE);
    this.flipBit(slot * PAGE_SIZE + 1000);
  }
}

export class PagedWorld extends World {
  readonly nodes: readonly PagedNode[];
  readonly cluster: Cluster;

  /** Starts a cluster, and runs a test on it. */
  static run(
    count: number,
    work: (world: PagedWorld, first: PagedNode) => Promise<void>,
    options?: Partial<NodeOptions>,
  ): Promise<void> {
    const world = new PagedWorld(count);
    const run = async (): Promise<void> => {
      await Promise.all(world.nodes.map(node => node.start(options)));
      if (count > 1) await world.answered(world.cluster.bootstrap(), 'the bootstrap');
      await world.untilAllVote();
      await work(world, world.nodes[0]!);
    };
    return world.scheduler.run(run());
  }

  private constructor(count: number) {
    super(1, () => {});
    this.nodes = Array.from({ length: count }, (_, i) => new PagedNode(this, `n${i + 1}`));
    const addresses = this.nodes.map(({ address }) => address);
    const finder = new LeaderFinder(this.clientHost, addresses, CONNECT_MS);
    this.cluster = new Cluster(this.clientHost, finder, { connectTimeoutMs: CONNECT_MS, acquireTimeoutMs: 30_000 });
  }

  get leader(): PagedNode | undefined {
    return this.nodes.find(({ node }) => node?.isLeader === true);
  }

  get follower(): PagedNode {
    return this.nodes.find(node => node !== this.leader)!;
  }

  async until(isDone: () => boolean | Promise<boolean>, what: string, limitMs: number = 120_000): Promise<void> {
    for (let ms = 0; !(await isDone()); ms += POLL_MS) {
      assert.ok(ms < limitMs, `not within ${limitMs} ms: ${what}`);
      await this.sleep(POLL_MS);
    }
  }

  untilAllVote(): Promise<void> {
    return this.until(() => this.nodes.every(({ node }) => node?.role === 'voter'), 'all nodes are voters');
  }

  override async connect(database: string): Promise<SimulatedClient> {
    await this.until(() => this.leader !== undefined, 'a leader is elected');
    return SimulatedClient.open(this.clientHost.net, this.leader!.address, database);
  }

  async exec(database: string, ...statements: readonly string[]): Promise<void> {
    const client = await this.connect(database);
    try {
      for (const sql of statements) await this.answered(client.exec(sql), sql);
    } finally {
      client.close();
    }
  }

  async query(database: string, sql: string): Promise<Value | undefined> {
    const client = await this.connect(database);
    const rows = await this.answered(client.query(sql), sql).finally(() => client.close());
    return rows[0]?.[0];
  }

  /** Creates table `t` with rows of one page each. */
  fill(database: string, rows: number): Promise<void> {
    return this.exec(database, 'CREATE TABLE t (id INTEGER PRIMARY KEY, body)', insertRows(1, rows));
  }

  /** Writes to another database until both snapshots of each node have everything so far, and the log has none of it. */
  async replaceSnapshots(): Promise<void> {
    await this.exec('filler', 'CREATE TABLE IF NOT EXISTS t (a)');
    for (let entries = 0; entries < 3 * SNAPSHOT_ENTRIES; entries++) {
      await this.exec('filler', 'INSERT INTO t VALUES (1)');
      await this.sleep(POLL_MS);
    }
  }

  /** Returns the database file of a node, or the error. */
  async dump(node: PagedNode, database: string): Promise<Buffer | DqliteError> {
    try {
      return Buffer.concat((await this.cluster.dump(database, node.address)).map(({ content }) => content));
    } catch (error) {
      if (error instanceof DqliteError) return error;
      throw error;
    }
  }

  /** Resolves when the nodes have the same pages. */
  converged(database: string, nodes: readonly PagedNode[] = this.nodes): Promise<void> {
    return this.until(async () => {
      const [first, ...others] = await Promise.all(nodes.map(node => this.dump(node, database)));
      return first instanceof Buffer && others.every(other => other instanceof Buffer && other.equals(first));
    }, `all nodes have the same ${database}`);
  }
}
