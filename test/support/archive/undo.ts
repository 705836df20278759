/** Databases on one node, with restore points taken as dumps: undo without the wait for an archive. */

import assert from 'node:assert/strict';
import type { Client } from '../../../src/client/index.ts';
import { nodeHost } from '../../../src/host/index.ts';
import { previewUndo, SourceDatabase, undo, type UndoOptions, type UndoPreview } from '../../../src/admin/index.ts';
import { inMemory } from '../../../src/admin/transfer/wal-overlay.ts';
import type { AnyCluster } from '../cluster/cluster.ts';

type Cluster = Pick<AnyCluster, 'servers' | 'admin' | 'client'>;

let count = 0;

export class UndoScene {
  readonly db: Client;
  readonly #cluster: Cluster;
  readonly #database: string;
  #source: SourceDatabase | undefined = undefined;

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
    const [main, wal] = (await cluster.admin.dump(database)).map(({ content }) => inMemory(content));
    scene.#source = await SourceDatabase.open({ main: main!, wal });
    for (const accident of accidents) await scene.db.exec(accident);
    return scene;
  }

  preview(options: UndoOptions = {}): Promise<UndoPreview> {
    return previewUndo(this.#source!, this.target, options);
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

  get target(): Parameters<typeof undo>[1] {
    return { host: nodeHost(), servers: this.#cluster.servers, database: this.#database };
  }
}
