/** The background tasks of the page file model: flushes, snapshots and maintenance. They reject if the disk fails. */

import assert from 'node:assert/strict';
import { DatabaseImage } from '../../../src/core/engine/database/database-image.ts';
import type { Flusher } from '../../../src/core/engine/database/flusher.ts';
import { EngineSnapshot } from '../../../src/core/engine/database/snapshot.ts';
import type { ReceivedSnapshot, Snapshot } from '../../../src/core/log/index.ts';
import { SlotWipe } from '../../../src/core/log/slot-wipe.ts';
import { pagesToRelocate, type Flush, type StoredDatabase, type StoredVersion } from '../../../src/core/pages/index.ts';
import { SnapshotContentReader } from '../../../src/core/disk-format/index.ts';
import { encodeState, newDatabase, sinkInto, type Content, type State } from './model-content.ts';
import { Expected, KEYS, type ModelProcess } from './model-process.ts';
import { undo } from './model-writers.ts';

/** A received snapshot is newer than all that are taken while it arrives. */
const AHEAD = 1000;

export function metaOf(index: number): Omit<Snapshot, 'timestampMs'> {
  const configuration = { servers: [{ id: 1n, address: 'n1.example:9001', role: 'voter' as const }] };
  return { index, term: 1, configuration, configurationIndex: 1 };
}

export class ModelTasks {
  readonly #process: ModelProcess;
  #flushes: Promise<unknown> = Promise.resolve();
  #publications: Promise<unknown> = Promise.resolve();

  constructor(process: ModelProcess) {
    this.#process = process;
  }

  /** Lets the actors and the other tasks do some steps. */
  async pause(): Promise<void> {
    for (let ticks = this.#process.random.pick([0, 0, 2, 20]); ticks > 0; ticks--) await Promise.resolve();
  }

  /** Like `Flusher.flush`, in smaller steps. */
  flush(image: DatabaseImage, moved?: readonly number[]): Promise<StoredVersion> {
    const write = async (flush: Flush): Promise<void> => {
      while (flush.remainingPages > 0) {
        flush.step(1 + this.#process.random.below(flush.remainingPages));
        await this.pause();
      }
      this.#process.history.count('flushes');
    };
    const flushed = this.#flushes.then(() => image.flush(write, moved));
    this.#flushes = flushed.catch(() => {});
    return flushed;
  }

  async flushOne(key: string, moved?: readonly number[]): Promise<void> {
    const image = new DatabaseImage(this.#process.catalog.open(key));
    await this.flush(image, moved).finally(() => image.release());
  }

  /** Like `LogWriter`, never takes a snapshot while it installs one. */
  #inTurn(work: () => Promise<void>): Promise<void> {
    const done = this.#publications.then(work);
    this.#publications = done.catch(() => {});
    return done;
  }

  takeSnapshot(): Promise<void> {
    const { pool, catalog, history, expected, snapshots } = this.#process;
    return this.#inTurn(async () => {
      if (this.#process.mustStop) return;
      const index = ++history.lastIndex;
      const keys = KEYS.filter(key => expected.get(key)!.committed.values.size > 0);
      history.states.set(index, new Map(keys.map(key => [key, expected.get(key)!.committed])));
      const content = new EngineSnapshot(pool, catalog, this as unknown as Flusher);
      try {
        await this.pause();
        const snapshot = await snapshots.write(metaOf(index), content);
        this.#process.newestSnapshot = snapshot;
        history.durableIndex = index;
        history.count(snapshots.databasesOf(snapshot) === undefined ? 'whole snapshots' : 'root files');
      } finally {
        content.release();
      }
    });
  }

  /** Streams the newest snapshot slowly, so that newer ones replace it meanwhile. */
  async sendSnapshot(): Promise<void> {
    const { newestSnapshot, snapshots, history, random } = this.#process;
    if (newestSnapshot === undefined) return;
    const stream = await snapshots.open(newestSnapshot);
    try {
      const state: State = new Map();
      const reader = new SnapshotContentReader(sinkInto(state));
      for await (const chunk of stream.chunks()) {
        reader.push(chunk);
        while (random.chance(0.97)) await this.pause();
      }
      reader.finish();
      assert.deepEqual(state, history.states.get(newestSnapshot.index), 'a snapshot that was sent');
      history.count('snapshots sent');
    } finally {
      await stream.close();
    }
  }

  #randomContent(): Content {
    const { random, history } = this.#process;
    const content = newDatabase();
    content.size = random.chance(0.1) ? random.pick(history.hotPages) : 1 + random.below(14);
    for (const page of history.hotPages) if (page <= content.size) content.values.set(page, ++history.lastValue);
    return content;
  }

  async receiveSnapshot(): Promise<void> {
    const { snapshots, history, random } = this.#process;
    const state: State = new Map(KEYS.map(key => [key, this.#randomContent()]));
    const bytes = encodeState(state);
    const received = await snapshots.receive(metaOf(history.lastIndex + AHEAD), bytes.length);
    try {
      for (let start = 0, end = 0; start < bytes.length; start = end) {
        end += 1 + random.below(bytes.length / 3);
        await received.push(bytes.subarray(start, end));
        await this.pause();
        if (random.chance(0.03)) return await received.discard();
      }
      await received.finish();
      while (random.chance(0.8)) await this.pause();
    } catch (error) {
      await received.discard();
      throw error;
    }
    return random.chance(0.2) ? received.discard() : this.#inTurn(() => this.#install(received, state));
  }

  async #install(received: ReceivedSnapshot, state: State): Promise<void> {
    const process = this.#process;
    const { snapshots, history, expected } = process;
    const { index } = received.snapshot;
    if (process.mustStop) return;
    process.isInstalling = true;
    for (const database of process.catalog.active.values()) {
      process.abortWriter(expected.get(database.key)!);
      undo(process, database, expected.get(database.key)!);
    }
    history.lastIndex = index;
    history.states.set(index, state);
    try {
      await snapshots.publish(received);
      process.newestSnapshot = received.snapshot;
      await snapshots.finishPublish();
      history.durableIndex = index;
      const restorer = process.restorer();
      const restored = (): void => {
        const key = [...restorer.keys].at(-1)!;
        expected.set(key, new Expected(state.get(key)!));
      };
      await snapshots.read(received.snapshot, {
        beginDatabase: (name, pages) => restorer.beginDatabase(name, pages),
        page: (page, bytes) => restorer.page(page, bytes),
        endDatabase: pages => (restorer.endDatabase(pages), restored()),
        adopt: (database: StoredDatabase) => (restorer.adopt(database), restored()),
      });
    } catch (error) {
      process.mustStop = true;
      throw error;
    }
    process.isInstalling = false;
    history.count('snapshots installed');
  }

  /** Like `PageMaintenance`, does one thing at a time. */
  async maintain(): Promise<void> {
    const { pages, catalog, random, history } = this.#process;
    if (random.chance(0.2)) await pages.sync();
    if (random.chance(0.1)) {
      await new SlotWipe(pages, () => catalog.baseVersions().map(([, base]) => base)).step(() => false);
      history.count('erasures');
    }
    await pages.sweep(() => false);
    history.count('sweeps');
    if (pages.trim()) history.count('truncations');
    if (random.chance(0.6)) return;
    const { slots } = pages.file;
    slots.isShrinking = random.chance(0.5);
    const limit = slots.isShrinking ? random.below(slots.count) : 1;
    const [key, base] = random.pick(catalog.baseVersions()) ?? [];
    if (key === undefined || base === undefined) return;
    const tables = Array.from({ length: base.root.length / 2 }, (_, table) => table);
    const moved = tables.flatMap(table => pagesToRelocate(pages.file, base, table, limit).slice(0, 20));
    await this.flushOne(key, moved);
    if (moved.length > 0) history.count(slots.isShrinking ? 'relocations' : 'defragmentations');
  }
}
