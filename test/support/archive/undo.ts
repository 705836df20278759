/** Databases on one node, with restore points taken as dumps: undo without the wait for an archive. */

import assert from 'node:assert/strict';
import type { Client } from '../../../src/client/index.ts';
import { nodejsHost, type Host } from '../../../src/base/host/index.ts';
import type { ArchivedVersionPages, CommitVersions } from '../../../src/recovery/archive/index.ts';
import { clusterStatus } from '../../../src/client/cluster/index.ts';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import {
  previewRevert,
  previewUndo,
  revert,
  SourceDatabase,
  undo,
  type RevertOptions,
  type UndoOptions,
  type RevertPreview,
  type UndoPreview,
  type UndoTarget,
} from '../../../src/recovery/index.ts';
import { inMemoryFile } from '../../../src/recovery/transfer/wal-overlay.ts';
import type { AnyCluster } from '../cluster/cluster.ts';

type Cluster = Pick<AnyCluster, 'servers' | 'admin' | 'client'> & { readonly host?: Host };

let count = 0;

export class UndoScene {
  readonly db: Client;
  readonly #cluster: Cluster;
  readonly #database: string;
  #source: SourceDatabase | undefined = undefined;
  #step: CommitVersions | undefined = undefined;
  /** Undefined with a C leader. Set it to undefined to make undo use dumps instead of the leader's log. */
  laterLog: UndoTarget['laterLog'] = undefined;

  private constructor(cluster: Cluster, database: string, db: Client) {
    this.#cluster = cluster;
    this.#database = database;
    this.db = db;
  }

  /** Runs `setup` in a new database, takes the restore point, and runs the accidents. */
  static async play(cluster: Cluster, setup: string, ...accidents: string[]): Promise<UndoScene> {
    const database = `undo-${count++}`;
    const scene = new UndoScene(cluster, database, await cluster.client(database));
    await scene.db.exec(setup);
    scene.#source = await scene.#dump();
    const { cluster: id, term } = await clusterStatus(scene.target.host, cluster.servers);
    if (id !== undefined) {
      const end = { cluster: id, index: Number((await scene.db.token()).split(/[-_]/)[1]), term: term! };
      scene.laterLog = async () => ({ commands: [], end });
    }
    for (const accident of accidents) await scene.db.exec(accident);
    return scene;
  }

  /** Treats everything since the restore point as one log entry, which `revert` then reverts. */
  async endEntry(): Promise<void> {
    const after = await this.#dump();
    const changed = new Set(Array.from({ length: after.size / PAGE_SIZE }, (_, i) => i + 1));
    this.#step = {
      entry: 9,
      term: 1,
      timeMs: 0,
      before: pagesOf(this.#source!),
      after: pagesOf(after),
      changed,
      fetchMissingPage: noFetch,
    };
    after.close();
  }

  /**
   * Unlike the product, skips conflicts unless `options` has the key `allOrNothing`, because most tests check which rows conflict.
   * Both previews omit the digests by default.
   */
  previewRevert(options: RevertOptions = {}): Promise<RevertPreview> {
    return previewRevert(this.#step!, this.target, { allOrNothing: false, omitsDigests: true, ...options });
  }

  /** Has the default of `previewRevert`. */
  revert(options: RevertOptions = {}): Promise<string[]> {
    return revert(this.#step!, this.target, { allOrNothing: false, ...options });
  }

  preview(options: UndoOptions = {}): Promise<UndoPreview> {
    return previewUndo(this.#source!, this.target, { omitsDigests: true, ...options });
  }

  undo(options: UndoOptions = {}): Promise<string[]> {
    return undo(this.#source!, this.target, options);
  }

  /** Returns the rows of a query, each as its values with `|` between them. */
  async rows(sql: string): Promise<string[]> {
    return (await this.db.query(sql, [], { rows: 'array' })).map(row => row.map(String).join('|'));
  }

  /** Runs SQLite's checks, and that of FTS5, which also compares an index with its content table. */
  async assertSound(): Promise<void> {
    assert.deepEqual(await this.rows('PRAGMA integrity_check'), ['ok']);
    assert.deepEqual(await this.rows('PRAGMA foreign_key_check'), []);
    for (const name of await this.rows("SELECT name FROM sqlite_schema WHERE sql LIKE '%USING fts5(%'")) {
      await this.db.exec(`INSERT INTO "${name}" ("${name}", rank) VALUES ('integrity-check', 1)`);
    }
  }

  async close(): Promise<void> {
    this.#source?.close();
    await this.db.close();
  }

  get target(): UndoTarget {
    const { host = nodejsHost(), servers } = this.#cluster;
    return { host, servers, database: this.#database, laterLog: this.laterLog };
  }

  async #dump(): Promise<SourceDatabase> {
    const [main, wal] = (await this.#cluster.admin.dump(this.#database)).map(({ content }) => inMemoryFile(content));
    return SourceDatabase.open({ main: main!, wal });
  }
}

const noFetch = (): never => assert.fail('all pages are in memory');

function pagesOf(source: SourceDatabase): ArchivedVersionPages {
  const bytes = new Uint8Array(source.size);
  source.read(bytes, 0);
  const page = (number: number): Uint8Array => bytes.subarray((number - 1) * PAGE_SIZE, number * PAGE_SIZE);
  return { size: source.size / PAGE_SIZE, page, fetch: noFetch };
}
