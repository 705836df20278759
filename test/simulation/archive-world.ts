/**
 * Archivers on simulated machines, without the rest of their nodes: a model supplies the committed log. That is fast enough for
 * months of simulated time, and lets a test keep a deposed leader active indefinitely.
 */

import assert from 'node:assert/strict';
import { DAY_MS } from '../../src/recovery/archive/archived-node.ts';
import {
  Archive,
  Archiver,
  ArchivePageCache,
  PageReader,
  type ArchivedNode,
  type MemberArchiveInfo,
  type RestoredFrom,
  type RestoreTarget,
  type SpoolOptions,
} from '../../src/recovery/archive/index.ts';
import { silentLogger, type Clock, type Logger, type ObjectStore, type Threads } from '../../src/base/host/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import type { Snapshot } from '../../src/core/log/index.ts';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import type { RaftEntry, LogIndex, Term } from '../../src/core/raft/index.ts';
import { SimulatedClock } from '../../src/base/simulation/clock.ts';
import { Scheduler, SimulatedObjectStore, randomStreamFor } from '../../src/base/simulation/index.ts';
import { simulatedTemporaryFile } from '../../src/base/simulation/temporary-file.ts';
import { SimulatedThreads } from '../../src/base/simulation/threads.ts';
import { decodeRange, withDamageErrors } from '../../src/recovery/archive/jobs.ts';
import { readSnapshot } from '../../src/recovery/archive/read/base-snapshot.ts';
import { Model, Workload } from '../support/archive/model.ts';
import { failOnViolation } from './world.ts';

export const CLUSTER = '0123456789abcdef0123456789abcdef';
const SNAPSHOT_ENTRIES = 1000;
const TRAILING_ENTRIES = 50;
/** Nearly all pages go to the file. */
export const SPOOL: SpoolOptions = {
  open: () => simulatedTemporaryFile('tmp', () => undefined),
  memoryBytes: 1,
  maxMemoryBytes: 0,
};

export interface ArchiveWorldOptions {
  readonly seed: number;
  readonly nodes?: number;
  readonly days?: number;
  /** See `Workload`. */
  readonly oddities?: number;
  /** The wall-clock time at which the simulation begins. */
  readonly startMs?: number | undefined;
  readonly secret?: Uint8Array | undefined;
  /** Jobs run at once and share memory with their callers. It halves the time of long runs. */
  readonly hasInlineThreads?: boolean;
  /** By default, a violated archive invariant fails the run. */
  readonly allowsViolations?: boolean;
}

/** The state of the databases after an entry. */
export interface Checkpoint {
  readonly index: LogIndex;
  readonly timeMs: number;
  readonly digest: string;
}

export class ModelNode implements ArchivedNode {
  readonly id: bigint;
  readonly name: string;
  readonly clusterId: string = CLUSTER;
  erasedIndex = 0;
  readonly provisionalId = undefined;
  restoredFrom: RestoredFrom | undefined = undefined;
  readonly log: ArchivedNode['log'];
  archiver: Archiver | undefined = undefined;
  clock: SimulatedClock;
  /** A node that is cut off applies nothing and learns nothing, but still reaches the archive. */
  isCutOff = false;
  /** Whether this node has yet to apply the entries of earlier terms if it is the leader. */
  isJustElected = false;
  appliedIndex = 0;
  term = 0;
  leaderId: bigint | undefined = undefined;
  firstIndex = 1;
  /** These two take effect at the next start. */
  days: number | undefined = undefined;
  wallOffsetMs = 0;
  /** Set if the node has an archive location that the others do not use. */
  objects: SimulatedObjectStore | undefined = undefined;
  snapshot: (Snapshot & { readonly content: Uint8Array }) | undefined = undefined;
  #wanted = 0;
  readonly #world: ArchiveWorld;

  constructor(world: ArchiveWorld, number: number) {
    this.#world = world;
    this.id = BigInt(number);
    this.name = `n${number}`;
    this.clock = world.newClock();
    this.log = logOf(this, world);
  }

  get isLeading(): boolean {
    return this.leaderId === this.id && !this.isJustElected;
  }

  get canDelegateVerification(): boolean {
    return this.isLeading && this.#world.nodes.length > 1;
  }

  get addresses(): string[] {
    return this.#world.nodes.map(({ name }) => name);
  }

  start(): void {
    const world = this.#world;
    const { hasInlineThreads = false } = world.options;
    const days = this.days ?? world.options.days ?? 30;
    const clock = (this.clock = world.newClock());
    clock.stepWallClock(this.wallOffsetMs);
    const record = (fields: object, message: string): void => {
      world.logged.set(message, fields);
      if (world.options.allowsViolations !== true) failOnViolation(world.scheduler, fields, message);
    };
    const logger: Logger = { ...silentLogger, warn: record, error: record };
    const threads = hasInlineThreads ? inlineThreads() : new SimulatedThreads(clock, world.random, () => false);
    this.archiver = new Archiver({
      ...{ node: this, clock, random: world.random, threads, logger, days },
      objects: (this.objects ?? world.objects).openAs(this.name, clock),
      secrets: () => world.secrets,
    });
    this.archiver.start();
    this.catchUp();
  }

  kill(): void {
    this.clock.stop();
    [this.archiver, this.leaderId, this.isCutOff] = [undefined, undefined, false];
  }

  catchUp(): void {
    const world = this.#world;
    if (this.isCutOff || this.archiver === undefined) return;
    [this.appliedIndex, this.term, this.leaderId] = [world.lastIndex, world.term, world.leader?.id];
    this.archiver.onApplied(this.appliedIndex);
    const since = this.appliedIndex - (this.snapshot?.index ?? 0);
    if (since >= SNAPSHOT_ENTRIES || this.#wanted > (this.snapshot?.index ?? 0)) this.takeSnapshot();
  }

  /** `keptFrom`: the first entry that stays in the log. */
  takeSnapshot(keptFrom?: LogIndex): void {
    const { model } = this.#world.workload;
    const index = this.appliedIndex;
    if (index !== this.#world.lastIndex || model.parts.size > 0) return;
    const configuration = { configuration: { servers: [] }, configurationIndex: 0 };
    this.snapshot = { index, term: this.termAt(index)!, timestampMs: 0, content: model.content(), ...configuration };
    const first = keptFrom ?? Math.min(index - TRAILING_ENTRIES, this.archiver?.firstNeededIndex ?? Infinity);
    this.firstIndex = Math.max(this.firstIndex, first);
  }

  requestSnapshot(index: LogIndex): void {
    this.#wanted = index;
    if (index > (this.snapshot?.index ?? 0)) this.takeSnapshot();
  }

  termAt(index: LogIndex): Term | undefined {
    return index < this.firstIndex - 1 || index > this.appliedIndex ? undefined : this.#world.entries.get(index)?.term;
  }

  async confirmLeadership(): Promise<boolean> {
    return this.#world.leader === this && !this.isCutOff;
  }

  async saveProvisionalId(): Promise<void> {}

  async queryMembers(): Promise<MemberArchiveInfo[]> {
    return this.#world.nodes.map(node => {
      const isReached = node === this || (node.archiver !== undefined && !node.isCutOff && !this.isCutOff);
      return {
        ...{ id: node.id, address: node.name, clusterId: CLUSTER, provisionalId: undefined },
        restoredFrom: isReached ? node.restoredFrom : undefined,
        hasResponded: isReached,
        days: isReached ? node.archiver?.report.days : undefined,
        canArchive: isReached && node.archiver?.report.problem === undefined,
      };
    });
  }

  pinDatabases(): ReturnType<ArchivedNode['pinDatabases']> {
    const { model } = this.#world.workload;
    if (this.appliedIndex !== this.#world.lastIndex || model.parts.size > 0) return undefined;
    const content = model.content();
    return { index: this.appliedIndex, pieces: () => [content], release: () => {} };
  }
}

function logOf(node: ModelNode, world: ArchiveWorld): ArchivedNode['log'] {
  return {
    get firstIndex() {
      return node.firstIndex;
    },
    get lastIndex() {
      return node.appliedIndex;
    },
    get snapshot() {
      return node.snapshot;
    },
    bytesAfter: () => 0,
    readEntries: async (first, last) => {
      assert.ok(first >= node.firstIndex && last <= node.appliedIndex, 'the archiver reads only entries in the log');
      return Array.from({ length: last - first + 1 }, (_, i) => world.entries.get(first + i)!);
    },
    openSnapshot: async () => {
      const { content } = node.snapshot!;
      return {
        size: content.length,
        async *chunks() {
          yield content;
        },
        close: async () => {},
      };
    },
  };
}

function inlineThreads(): Threads {
  return {
    start: (program, handlers) => {
      const port = { post: (message: unknown): void => queueMicrotask(() => handlers.received(message)) };
      const receive = program.main!(port, undefined as never);
      return {
        id: 0,
        post: receive,
        lowerPriority: () => false,
        computedMs: () => 0,
        stop: () => queueMicrotask(() => handlers.ended(undefined)),
      };
    },
  };
}

export class ArchiveWorld {
  readonly options: ArchiveWorldOptions;
  readonly scheduler: Scheduler = new Scheduler();
  /** The clock of the test and of its restores. */
  readonly clock: Clock;
  readonly random: SeededRandom;
  readonly objects: SimulatedObjectStore;
  readonly nodes: readonly ModelNode[];
  /** The committed entries that some node still has. */
  readonly entries: Map<LogIndex, RaftEntry> = new Map();
  /** The last fields of each warning and error. */
  readonly logged: Map<string, object> = new Map();
  secrets: readonly Uint8Array[];
  workload: Workload;
  leader: ModelNode | undefined = undefined;
  lastIndex = 0;
  term = 0;
  #lastMs = 0;
  #oldest = 1;

  /** Starts the nodes, and elects the first one. */
  constructor(options: ArchiveWorldOptions) {
    const { seed, nodes = 3, oddities = 0.2 } = options;
    this.options = options;
    this.secrets = options.secret === undefined ? [] : [options.secret];
    this.clock = this.newClock();
    this.random = randomStreamFor(seed, 'archive world');
    this.objects = new SimulatedObjectStore(randomStreamFor(seed, 'objects'));
    this.workload = new Workload(randomStreamFor(seed, 'workload'), oddities);
    this.nodes = Array.from({ length: nodes }, (_, i) => new ModelNode(this, i + 1));
    for (const node of this.nodes) node.start();
    this.elect(this.nodes[0]!);
  }

  /** Restore points before this time may have expired. */
  get promisedFromMs(): number {
    return this.clock.wallMs() - (this.options.days ?? 30) * DAY_MS;
  }

  newClock(): SimulatedClock {
    const clock = new SimulatedClock(this.scheduler);
    const { startMs } = this.options;
    if (startMs !== undefined) clock.stepWallClock(startMs + this.scheduler.nowMs - clock.wallMs());
    return clock;
  }

  run<Result>(work: () => Promise<Result>): Promise<Result> {
    return this.scheduler.run(work(), Infinity);
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => this.clock.setTimer(ms, resolve));
  }

  elect(node: ModelNode): void {
    [this.leader, node.isCutOff] = [node, false];
    const barrier: RaftEntry = { term: ++this.term, type: 'barrier', data: new Uint8Array(8) };
    this.workload.model.apply(barrier);
    this.#append(barrier);
  }

  commit(entry: RaftEntry = this.workload.next(this.term)): void {
    this.#append(entry);
  }

  #append(entry: RaftEntry): void {
    this.entries.set(++this.lastIndex, entry);
    this.#lastMs = Math.floor(this.clock.wallMs());
    for (const node of this.nodes) node.catchUp();
    const kept = Math.min(...this.nodes.map(({ firstIndex }) => firstIndex)) - 1;
    while (this.#oldest < kept) this.entries.delete(this.#oldest++);
  }

  checkpoint(): Checkpoint {
    return { index: this.lastIndex, timeMs: this.#lastMs, digest: this.workload.model.digest() };
  }

  /** Opens the archive as a user does. Like the S3 client, this caller retries failed requests. */
  open(caller = 'restore'): Promise<Archive> {
    const objects = this.objects.openAs(caller, this.clock);
    const retried = <Result>(request: () => Promise<Result>): Promise<Result> =>
      request().catch((error: unknown) => (error instanceof DqliteError ? retried(request) : Promise.reject(error)));
    const patient: ObjectStore = {
      ...objects,
      list: (...parameters) => retried(() => objects.list(...parameters)),
      read: (...parameters) => retried(() => objects.read(...parameters)),
    };
    return Archive.open(patient, CLUSTER, { secrets: this.secrets, clock: this.clock });
  }

  /** Reads all pages as `restore` does. `pauseMs`: the time that passes between its steps. */
  async restore(moment: RestoreTarget, pauseMs = 0): Promise<Omit<Checkpoint, 'timeMs'>> {
    const log = await (await this.open()).logAt(moment);
    const pages = await PageReader.open([log], SPOOL);
    const model = new Model();
    // With pauses, each database gets its own stream, so that objects can disappear between the reads.
    for (const keys of pauseMs === 0 ? [pages.keys] : pages.keys.map(key => [key])) {
      if (pauseMs > 0) await this.sleep(pauseMs);
      for await (const { key, first, bytes } of ArchivePageCache.stream(pages, keys)) {
        if (first === 1) model.beginDatabase(Buffer.from(key, 'latin1'));
        for (let i = 0; i * PAGE_SIZE < bytes.length; i++)
          model.page(first + i, bytes.subarray(i * PAGE_SIZE, (i + 1) * PAGE_SIZE));
      }
    }
    pages.close();
    assert.equal(model.databases.size, pages.keys.length, 'every listed database has pages');
    return { index: log.lastIndex, digest: model.digest() };
  }

  /** Applies every entry in order. `pauseMs`: the time that this takes for each object. */
  async replay(moment: RestoreTarget, pauseMs = 0): Promise<Omit<Checkpoint, 'timeMs'>> {
    const log = await (await this.open()).logAt(moment);
    const model = new Model();
    const { reader, snapshot } = log;
    const pause = (): Promise<void> | undefined => (pauseMs === 0 ? undefined : this.sleep(pauseMs));
    if (snapshot !== undefined) await readSnapshot(reader, snapshot, model, pause);
    const objects = log.decodeObjects(async (packed, slice) =>
      withDamageErrors(packed.source, () => {
        const range = decodeRange(packed, slice, 'combined');
        return { ...range, entries: [...range.entries] };
      }),
    );
    for await (const [, entries] of objects) {
      for (const entry of entries) model.apply(entry);
      await pause();
    }
    return { index: log.lastIndex, digest: model.digest() };
  }

  async assertRestores({ index, digest }: Checkpoint, moment: RestoreTarget = index, pauseMs = 0): Promise<void> {
    const replayed = pauseMs === 0 ? [] : [this.replay(moment, pauseMs)];
    for (const result of await Promise.all([this.restore(moment, pauseMs), ...replayed]))
      assert.deepEqual(result, { index, digest });
  }

  /** Returns the paths in one directory of the first timeline. */
  paths(folder: 'log' | 'merged' | 'state'): string[] {
    return [...this.objects.stored.keys()].filter(path => path.startsWith(`${CLUSTER}/${folder}/`)).toSorted();
  }

  /** Flips a bit near the end of an object. */
  damage(path: string): void {
    const { bytes } = this.objects.stored.get(path)!;
    bytes[bytes.length - 20]! ^= 1;
  }
}
