/** A database whose versions can be compared by the row diff and by SQLite. */

import assert from 'node:assert/strict';
import type { BlockingFile } from '../../base/lib/blocking-file.ts';
import { quoteName } from '../../base/sql/quote.ts';
import { Flush, PageFile, type VersionHold } from '../pages/index.ts';
import type { SqlConnection } from '../sqlite/index.ts';
import { run, type World, type Value as SqlValue } from '../sqlite/sqlite.test.helpers.ts';
import {
  readSchema,
  valuesOf,
  type PageView,
  type Pausable,
  type DiffRow,
  type FieldValue,
  type DiffVersion,
} from './index.ts';

function memoryFile(): BlockingFile {
  let bytes = new Uint8Array(0);
  return {
    handle: { descriptor: 0, path: 'pages' },
    read: (target, offset) => target.fill(0).set(bytes.subarray(offset, offset + target.length)),
    write(source, offset) {
      if (offset + source.length > bytes.length) bytes = Buffer.concat([bytes], 2 * (offset + source.length));
      bytes.set(source, offset);
    },
    truncate() {},
    freeBytes: () => Infinity,
  };
}

export function finish<T>(work: Pausable<T>): T {
  for (;;) {
    const { done, value } = work.next();
    if (done === true) return value;
  }
}

export const versionOf = (view: PageView): DiffVersion => ({ view, schema: finish(readSchema(view)) });

export const withoutPauses = <T>(items: Iterable<T | undefined>): T[] => [...items].filter(item => item !== undefined);

export function spell(value: FieldValue | SqlValue): string {
  if (value instanceof Uint8Array) return `blob ${Buffer.from(value).toString('latin1')}`;
  if (value === null) return 'null null';
  return `${{ bigint: 'integer', number: 'real', string: 'text' }[typeof value as string]} ${value}`;
}

export const rowText = (row: DiffRow): string => [row.table.name, row.rowid, ...valuesOf(row).map(spell)].join('|');

export class Subject {
  readonly world: World;
  readonly connection: SqlConnection;
  /** The number of pages that views have returned. */
  reads = 0;

  /** With `spillPages`, the database has a page file, and larger transactions spill to it. */
  constructor(world: World, spillPages?: number) {
    this.world = world.renew();
    world.pool.file = spillPages === undefined ? undefined : PageFile.open(memoryFile(), 0, 2 ** 18);
    world.pool.limits.spillPages = spillPages ?? Infinity;
    this.connection = world.connect({ cachePages: 20 });
  }

  /** Commits what has run since the last call, and returns the pages that it wrote. */
  commit(): number[] {
    const { store } = this.world;
    if (!store.hasOpenBatch) return [];
    store.seal();
    return [...store.commit().pages];
  }

  run(sql: string): number[] {
    run(this.connection, sql);
    return this.commit();
  }

  /** Leaves only page 1 in memory. */
  flush(): void {
    const { store, pool } = this.world;
    const flush = new Flush(pool, store.pagesAt(store.committed));
    store.evict(store.committed, flush.finish());
    flush.close();
  }

  hold(mustPause: () => boolean = () => false): DiffVersion & { hold: VersionHold } {
    const { store } = this.world;
    const hold = store.hold(store.committed);
    const page = (number: number): Uint8Array | undefined => {
      if (mustPause()) return undefined;
      this.reads++;
      return store.page(number, hold.version);
    };
    return { ...versionOf({ size: store.sizeAt(hold.version), page }), hold };
  }

  /** Returns every row as SQLite reads it, in the format of `rowText`. */
  rows(): Set<string> {
    const query = (sql: string): SqlValue[][] => run(this.connection, sql);
    const tables = query(`SELECT name, wr FROM pragma_table_list
      WHERE schema = 'main' AND type IN ('table', 'shadow') AND name <> 'sqlite_schema'`);
    assert.ok(tables.length > 0);
    return new Set(
      tables.flatMap(([table, withoutRowid]) => {
        const from = quoteName(String(table));
        const names = query(`PRAGMA table_xinfo(${from})`).flatMap(row =>
          row[6] === 2 ? [] : quoteName(String(row[1])),
        );
        const list = names.map(name => `typeof(${name}), ${name}`).join();
        return query(`SELECT ${withoutRowid ? 'NULL' : '_rowid_'}, ${list} FROM ${from}`).map(([rowid, ...values]) => {
          const texts = names.map((_, i) => {
            const [type, value] = [values[2 * i], values[2 * i + 1]!];
            return spell(type === 'integer' ? BigInt(value as number) : value);
          });
          return [table, rowid, ...texts].join('|');
        });
      }),
    );
  }
}
