/** A consumer that rebuilds tables from a change feed, and a writer that gives it work. */

import assert from 'node:assert/strict';
import { DqliteError, type ChangeEvent, type Client } from '../../../src/client/index.ts';
import { parseToken } from '../../../src/protocol/read-token.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';

const spelled = (value: unknown): string =>
  JSON.stringify(value, (_name, one: unknown) => (one instanceof Uint8Array ? Buffer.from(one).toString('hex') : one));

/** Every change must fit the copy exactly, so a lost, repeated or reordered change fails. */
export class FeedCopy {
  readonly tables: Map<string, Map<string, string>> = new Map();
  position: string | undefined = undefined;
  readonly counts: Record<'changes' | 'resets' | 'partial' | 'merged', number> = {
    changes: 0,
    resets: 0,
    partial: 0,
    merged: 0,
  };

  apply({ position, changes, reset, partial, merged }: ChangeEvent): void {
    if (reset) this.tables.clear();
    for (const { table, key, before, after } of changes) {
      const rows = this.tables.get(table) ?? new Map<string, string>();
      this.tables.set(table, rows);
      const id = spelled(key);
      if (rows.get(id) !== spelled(before))
        assert.fail(`the change of ${table} ${id} at ${position} does not fit the copy`);
      if (after === undefined) rows.delete(id);
      else rows.set(id, spelled(after));
    }
    this.position = position;
    this.counts.changes += changes.length;
    this.counts.resets += Number(reset);
    this.counts.partial += Number(partial);
    this.counts.merged += Number(merged);
  }

  /** Applies events until the position has reached a read token, which must be that of a change to these tables. */
  async readTo(feed: AsyncIterator<ChangeEvent>, token: string): Promise<void> {
    while (!this.hasReached(token)) this.apply((await feed.next()).value as ChangeEvent);
  }

  hasReached(token: string): boolean {
    return (parseToken(this.position ?? '')?.index ?? -1) >= parseToken(token)!.index;
  }

  async assertEqual(db: Client, tables: readonly string[] = FEED_TABLES): Promise<void> {
    for (const table of tables) {
      const rows = await db.query(`SELECT * FROM ${table}`);
      const copied = [...(this.tables.get(table)?.values() ?? [])].toSorted();
      assert.ok(
        copied.join() === rows.map(spelled).toSorted().join(),
        `${table}: ${copied.length} rows of ${rows.length}`,
      );
    }
  }
}

export const FEED_TABLES: readonly string[] = ['item', 'named', 'pair', 'audit', 'bulk'];

export const FEED_SCHEMA = `
  CREATE TABLE item (id INTEGER PRIMARY KEY, n, body);
  CREATE TABLE named (name TEXT PRIMARY KEY, n REAL);
  CREATE TABLE pair (a, b, n, PRIMARY KEY (b, a)) WITHOUT ROWID;
  CREATE TABLE audit (id, n);
  CREATE TABLE bulk (name TEXT PRIMARY KEY, body);
  CREATE TRIGGER audited AFTER UPDATE ON item BEGIN INSERT INTO audit VALUES (new.id, new.n); END;`;

/** Replaces 80 rows of 4 kB in a new order: too large for one event, and the keys move to lower and higher rowids. */
export const bulkWrite = (salt: number): string => `
  WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 80)
  REPLACE INTO bulk (rowid, name, body)
  SELECT (i * 31 + ${salt} * 401) % 1009, 'k' || ((i * 7 + ${salt}) % 97), printf('%d%.4000c', ${salt}, 'x') FROM n`;

export function randomWrite(random: SeededRandom): string {
  const [id, n] = [random.below(40), random.below(1e6)];
  if (random.chance(0.01)) return bulkWrite(n);
  return random.pick([
    `REPLACE INTO item VALUES (${id}, ${n}, printf('%.${random.pick([1, 100, 6000])}c', 'a'))`,
    `UPDATE item SET n = n + 1 WHERE id % 13 = ${id % 13}`,
    `DELETE FROM item WHERE id = ${id}`,
    `REPLACE INTO named VALUES ('n${id}', ${n})`,
    `UPDATE OR REPLACE named SET name = 'n${n % 40}' WHERE name = 'n${id}'`,
    `REPLACE INTO pair VALUES (${id % 5}, x'0${id % 7}', ${n})`,
    `DELETE FROM audit WHERE n % 3 = ${id % 3}`,
  ]);
}

/** Writes until `isOver` returns true. A write may fail or take effect unnoticed: the feed has to report what happened. */
export async function keepWriting(
  db: Client,
  random: SeededRandom,
  pause: () => Promise<void>,
  isOver: () => boolean,
): Promise<void> {
  while (!isOver()) {
    await db.exec(randomWrite(random)).catch((error: unknown) => {
      if (!(error instanceof DqliteError)) throw error;
    });
    await pause();
  }
}
