/**
 * One process of the page file model: the real databases, page file and snapshot store on a simulated disk, without
 * SQLite and Raft. Next to each database is the content that it must have.
 */

import { ReplicatedDatabase } from '../../../src/core/engine/database/database.ts';
import { DatabaseCatalog } from '../../../src/core/engine/database/catalog.ts';
import { SnapshotRestorer } from '../../../src/core/engine/database/snapshot.ts';
import { defaultEngineOptions } from '../../../src/core/engine/index.ts';
import { FileError, silentLogger, type Clock } from '../../../src/base/host/types.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { SnapshotStore, type PageStorage, type Snapshot } from '../../../src/core/log/index.ts';
import { PAGE_SIZE, PagePool, type PageBatch } from '../../../src/core/pages/index.ts';
import type { SimulatedFiles } from '../../../src/base/simulation/index.ts';
import { SqlError } from '../../../src/core/sqlite/index.ts';
import { newDatabase, type Content, type State } from './model-content.ts';

export const DIRECTORY = '/data';
export const KEYS: readonly string[] = ['a', 'b'];
export const CLOCK = { wallMs: () => 1, monotonicMs: () => 1 } as Clock;

/** Does one step at each `next`, so that the steps of all actors interleave. */
export type Actor = Generator<void, void, void>;

/** The state that survives a restart. */
export interface History {
  readonly random: SeededRandom;
  readonly hotPages: readonly number[];
  /** The content of each snapshot that was begun, by index. */
  readonly states: Map<number, State>;
  lastIndex: number;
  /** No restart may find an older snapshot than this. */
  durableIndex: number;
  lastValue: number;
  count(event: string): void;
}

export class Expected {
  committed: Content;
  newest: Content;
  readonly inFlight: { readonly batch: PageBatch; readonly content: Content }[] = [];
  /** The actor that has the write lock. */
  writer: Actor | undefined = undefined;

  constructor(content: Content) {
    this.committed = this.newest = content;
  }
}

/** Whether a failure of the simulated disk explains the error. A wrong checksum is never explained. */
export function isFault(error: unknown): boolean {
  if (error instanceof SqlError) return error.message.endsWith('(simulated)');
  return error instanceof FileError || (error instanceof DqliteError && error.cause instanceof FileError);
}

/** Returns undefined if the disk fails. */
export function attempt<Result>(work: () => Result): Result | undefined {
  try {
    return work();
  } catch (error) {
    if (isFault(error)) return undefined;
    throw error;
  }
}

export class ModelProcess {
  readonly history: History;
  readonly random: SeededRandom;
  readonly files: SimulatedFiles;
  readonly snapshots: SnapshotStore;
  readonly pool: PagePool = new PagePool();
  readonly catalog: DatabaseCatalog;
  readonly expected: Map<string, Expected> = new Map();
  readonly actors: Set<Actor> = new Set();
  /** Steps of lock-free readers, which also run in the middle of an eviction. */
  readonly racers: Set<() => void> = new Set();
  newestSnapshot: Snapshot | undefined = undefined;
  isInstalling = false;
  /** Set after a failure that stops a real node. */
  mustStop = false;

  constructor(history: History, files: SimulatedFiles) {
    this.history = history;
    this.random = history.random;
    this.files = files;
    this.snapshots = new SnapshotStore(files, DIRECTORY, CLOCK, silentLogger);
    this.pool.limits.spillPages = this.random.pick([1, 2, 4, 8]);
    this.catalog = new DatabaseCatalog(
      this.pool,
      key => this.#newDatabase(key),
      () => false,
    );
  }

  get pages(): PageStorage {
    return this.snapshots.pages!;
  }

  #newDatabase(key: string): ReplicatedDatabase {
    const engine = { pool: this.pool, clock: CLOCK, options: defaultEngineOptions, splitTransactions: new Set() };
    const idle = { flusher: { flushIfNeeded() {} }, guard() {}, dropIfUnused() {} };
    const database = new ReplicatedDatabase(key, { ...engine, ...idle } as never);
    const { store } = database;
    const evict = store.evict.bind(store);
    // The shared table iterates over the evicted pages after it has posted its notice, and before it clears them.
    store.evict = (version, stored) => {
      const pages = evict(version, stored);
      const iterate = (): Iterator<number> => {
        for (const race of this.racers) race();
        return pages.values();
      };
      return Object.assign([...pages], { [Symbol.iterator]: iterate });
    };
    return database;
  }

  /** Does what `Log.open` does with snapshots. */
  async start(): Promise<void> {
    const { files, snapshots, random, history } = this;
    const names = await files.list(DIRECTORY);
    const [cachePages, flushPages] = [random.pick([1, 5, 64]), random.pick([2, 2, 16, 30])];
    await snapshots.openPages(names, { cacheBytes: cachePages * PAGE_SIZE, flushBytes: flushPages * PAGE_SIZE });
    this.pool.file = this.pages.file;
    const { snapshot, damaged, leftovers } = await snapshots.findLatest(names, () => this.restorer());
    if (damaged.length > 0) throw damaged[0]!.error;
    await files.syncDirectory(DIRECTORY);
    for (const name of [...names.filter(name => name.startsWith('tmp-')), ...leftovers]) {
      await files.remove(files.join(DIRECTORY, name));
    }
    await files.syncDirectory(DIRECTORY);
    this.newestSnapshot = snapshot;
    const state = history.states.get(snapshot?.index ?? 0);
    for (const key of KEYS) this.expected.set(key, new Expected(state?.get(key) ?? newDatabase()));
  }

  restorer(): SnapshotRestorer {
    return new SnapshotRestorer(this.pool, this.catalog, this.pages.flushBytes);
  }

  /** Ends the transaction that has the write lock. */
  abortWriter(expected: Expected): void {
    expected.writer?.return();
    expected.writer = undefined;
  }
}
