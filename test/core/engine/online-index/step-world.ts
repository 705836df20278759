/** A page store and the steps of a build on one thread, with the test in the role of the node. */

import assert from 'node:assert/strict';
import { sameBytes } from '../../../../src/base/host/index.ts';
import { SQLITE_CONSTRAINT, SQLITE_MISMATCH } from '../../../../src/base/lib/sqlite-codes.ts';
import {
  iteratePackedPages,
  PagePool,
  PageSet,
  PageStore,
  plainFirstPage,
  unpackPages,
} from '../../../../src/core/pages/index.ts';
import type { VersionHold } from '../../../../src/core/pages/index.ts';
import { catchSqlError, SqlConnection, Sqlite } from '../../../../src/core/sqlite/index.ts';
import { BtreeFile } from '../../../../src/core/row-diff/index.ts';
import { TreeCursor } from '../../../../src/core/row-diff/cursor.ts';
import { defaultEngineOptions } from '../../../../src/core/engine/options.ts';
import type { WriteBase } from '../../../../src/core/engine/runners/write-messages.ts';
import { BuildSteps, STEP_LIMITS } from '../../../../src/core/engine/online-index/build-steps.ts';
import type { BuildStepResult, StepLimits } from '../../../../src/core/engine/online-index/messages.ts';
import {
  PrivateDatabase,
  resultOf,
  type Pages,
  type PrivateResources,
} from '../../../../src/core/engine/online-index/private-database.ts';

const environment = {
  wallMs: () => 0,
  monotonicMs: () => 0,
  fillRandom: (bytes: Uint8Array) => bytes.fill(7),
  sameBytes,
};
const sqlite = new Sqlite(environment, defaultEngineOptions.sqlite);
const resources: PrivateResources = { sqlite, openFile: () => assert.fail('there is no page file'), spareBuffers: [] };

/** Runs SQL, and ignores violated constraints. */
export function attempt(connection: SqlConnection, sql: string): void {
  const error = catchSqlError(() => connection.execute(sql));
  if (error && ![SQLITE_CONSTRAINT, SQLITE_MISMATCH].includes(error.code & 0xff)) throw error;
  if (!connection.autocommit) connection.rollBack();
}

export class StepWorld {
  readonly store: PageStore = new PageStore(new PagePool());
  readonly connection: SqlConnection = new SqlConnection(sqlite, this.store, 'session');
  /** The pages that the next step is told about. */
  changed: PageSet = new PageSet();
  #steps: BuildSteps | undefined;
  readonly #holds: VersionHold[] = [];

  constructor() {
    this.connection.selectVersion('newest');
    this.connection.file.hasWritePermit = true;
  }

  exec(sql: string): void {
    this.connection.execute(sql);
    for (const page of this.#commit()) this.changed.add(page);
  }

  attempt(sql: string): void {
    attempt(this.connection, sql);
    this.exec('');
  }

  build(indexes: string, record = ''): void {
    this.changed = new PageSet();
    this.#steps = new BuildSteps(resources, this.#lend(), { indexes, record, strictNames: true }, defaultEngineOptions);
  }

  /** Runs a step, and publishes or discards its commit. */
  step(action: 'stage' | 'finish', publishes: boolean, limits: Partial<StepLimits> = {}): BuildStepResult {
    const changed = this.changed.toArray();
    this.changed = new PageSet();
    const result = this.#steps!.run({ action, base: this.#lend(), changed }, { ...STEP_LIMITS, ...limits });
    const { commit } = result;
    if (commit !== undefined && publishes) {
      const set = this.store.begin();
      unpackPages(commit.pages, set);
      set.truncate(commit.size);
      this.store.publish(set);
      this.#commit();
    } else if (commit !== undefined && action === 'stage') {
      for (const [page] of iteratePackedPages(commit.pages)) this.changed.add(page);
    }
    return result;
  }

  stageAll(): void {
    while (this.step('stage', true).needsStaging);
  }

  /** Runs `work` on a private copy. */
  privately<T>(work: (db: PrivateDatabase) => T): T {
    const db = new PrivateDatabase(resources, this.#lend());
    try {
      return work(db);
    } finally {
      db.close();
    }
  }

  integrity(): string[] {
    return this.privately(db => db.query('PRAGMA integrity_check').flat());
  }

  close(): void {
    for (const connection of sqlite.connections) connection.close();
  }

  #commit(): Iterable<number> {
    if (!this.store.hasOpenBatch) return [];
    this.store.seal();
    return this.store.commit().pages;
  }

  #lend(): WriteBase {
    const { store } = this;
    this.#holds.push(store.hold(store.committed));
    const rest = {
      claim: undefined,
      meter: new Uint32Array(),
      mayShrink: true,
      otherDatabasePages: 0,
      quota: undefined,
    };
    return { version: this.#holds.at(-1)!.share(), limits: store.pool.limits, ...rest };
  }
}

/** Returns the definition and the stored records of every table and index, read without the build's code. */
export function contentOf(db: PrivateDatabase): Record<string, string[]> {
  const file = resultOf(BtreeFile.open(db));
  const objects = db.query('SELECT name, rootpage, sql FROM sqlite_schema WHERE rootpage > 0');
  const entries = objects.map(([name, root, sql]): [string, string[]] => {
    const records = [sql!];
    const cursor = new TreeCursor(file, Number(root), resultOf(file.readTreePage(Number(root))).hasRowids);
    while (cursor.item !== undefined) {
      if (typeof cursor.item === 'number') resultOf(cursor.descend());
      else records.push(Buffer.from(resultOf(cursor.takeRecord())).toString('latin1'));
    }
    return [name!, records];
  });
  return Object.fromEntries(entries);
}

/** Returns the database as a plain SQLite file. */
export function fileOf(db: Pages): Buffer {
  const rest = Array.from({ length: db.size - 1 }, (_, i) => db.page(i + 2));
  return Buffer.concat([plainFirstPage(db.page(1), db.size), ...rest]);
}
