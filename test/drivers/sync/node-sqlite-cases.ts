/** Uses of each documented method of node:sqlite. They run on it and on `dqlite-node/sync`. */

import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { backup, DatabaseSync, StatementSync } from '../../../src/drivers/sync/index.ts';

type Note = (step: () => unknown) => void;

/** The exports that both libraries share. */
export interface Library {
  readonly DatabaseSync: typeof DatabaseSync;
  readonly StatementSync: typeof StatementSync;
  readonly backup: typeof backup;
}

export interface Case {
  readonly name: string;
  /** Replicated databases do not support this. The driver's error explains why. */
  readonly onlyInMemory?: true;
  readonly run: (db: DatabaseSync, note: Note, library: Library) => unknown;
}

const TABLE = `CREATE TABLE entry (id INTEGER PRIMARY KEY, name TEXT, weight REAL, data BLOB, more);
  INSERT INTO entry VALUES (1, 'ä', 1.5, x'00ff', NULL), (2, 'b', 2, NULL, 9007199254740993), (3, NULL, -0.5, x'', 'c')`;

export const CASES: readonly Case[] = [
  {
    name: 'prepare',
    run: (db, note, { StatementSync }) => {
      db.exec(TABLE);
      note(() => db.prepare('SELECT 1; SELECT 2').get());
      note(() => db.prepare('SELECT 1 AS a').sourceSQL);
      note(() => db.prepare(''));
      note(() => db.prepare('-- nothing'));
      note(() => db.prepare('SELEC'));
      note(() => db.prepare('SELECT * FROM missing'));
      note(() => db.prepare('SELECT "missing"'));
      note(() => db.prepare(1 as unknown as string));
      note(() => new (StatementSync as unknown as new () => unknown)());
    },
  },
  {
    name: 'run',
    run: (db, note) => {
      db.exec(TABLE);
      const insert = db.prepare('INSERT INTO entry (id, name) VALUES (?, ?)');
      note(() => insert.run(10, 'x'));
      note(() => insert.run(10, 'x'));
      note(() => insert.run(11));
      note(() => insert.run(12, 'x', 1));
      note(() => insert.run(13, true));
      note(() => insert.run(14, undefined));
      note(() => insert.run(15, new Date(0)));
      note(() => insert.run(15, Symbol('a')));
      note(() => insert.run(15, 2n ** 64n));
      note(() => db.prepare('UPDATE entry SET name = 1 WHERE id < 3').run());
      note(() => db.prepare('SELECT 1').run());
      note(() => db.prepare('CREATE TABLE other (a)').run());
      insert.setReadBigInts(true);
      note(() => insert.run(16, 'x'));
      note(() => db.prepare('SELECT ?2 AS a, ?1 AS b, hex(?) AS c, ?1 AS d').get(1, 2, new Uint8Array([3]).buffer));
    },
  },
  {
    name: 'get and all',
    run: (db, note) => {
      db.exec(TABLE);
      note(() => db.prepare('SELECT * FROM entry WHERE id = ?').get(1));
      note(() => db.prepare('SELECT * FROM entry WHERE id = ?').get(99));
      note(() => db.prepare('SELECT id, name, data FROM entry').all());
      note(() => db.prepare('SELECT more FROM entry').all());
      note(() => db.prepare('DELETE FROM entry WHERE id = 1').get());
      note(() => db.prepare('DELETE FROM entry RETURNING id').all());
      const large = db.prepare('SELECT 9007199254740993 AS a, 1 AS b, 1.5 AS c');
      note(() => large.get());
      large.setReadBigInts(true);
      note(() => large.get());
      large.setReturnArrays(true);
      note(() => large.get());
      note(() => large.setReadBigInts(1 as unknown as boolean));
      note(() => db.prepare('SELECT typeof(?) AS a, typeof(?) AS b, typeof(?) AS c').get(1, 1n, true));
    },
  },
  {
    name: 'named parameters',
    run: (db, note) => {
      const statement = db.prepare('SELECT :a AS a, @b AS b, $c AS c, ? AS d');
      note(() => statement.get({ a: 1, '@b': 2, c: 3 }, 4));
      note(() => statement.get({ a: 1 }));
      note(() => statement.get({ z: 1 }));
      note(() => statement.get(5));
      statement.setAllowUnknownNamedParameters(true);
      note(() => statement.get({ z: 1, a: 2 }));
      statement.setAllowBareNamedParameters(false);
      note(() => statement.get({ a: 1, ':a': 2 }));
      note(() => db.prepare('SELECT :a AS a, @a AS b').get({ a: 1 }));
      note(() => db.prepare('SELECT :a AS a, @a AS b').get({ ':a': 1, '@a': 2 }));
    },
  },
  {
    name: 'iterate',
    run: (db, note) => {
      db.exec(TABLE);
      const ids = db.prepare('SELECT id FROM entry');
      note(() => [...ids.iterate()]);
      const iterator = ids.iterate();
      note(() => iterator.next().value);
      note(() => db.prepare('INSERT INTO entry (id) VALUES (50)').run().changes);
      note(() => iterator.return?.().done);
      note(() => iterator.next().done);
      note(() => {
        const counted = 'WITH RECURSIVE c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x FROM c';
        for (const row of db.prepare(counted).iterate()) if ((row as { x: number }).x === 5) return row;
        return undefined;
      });
    },
  },
  {
    name: 'columns and expandedSQL',
    run: (db, note) => {
      db.exec(TABLE);
      note(() => db.prepare('SELECT id, name AS n, weight + 1 AS w FROM entry').columns());
      note(() => db.prepare('DELETE FROM entry').columns());
      const statement = db.prepare('SELECT ? AS a, ? AS b');
      statement.get('x', 1n);
      note(() => statement.expandedSQL);
    },
  },
  {
    name: 'transactions',
    run: (db, note) => {
      db.exec(TABLE);
      note(() => db.isTransaction);
      db.exec('BEGIN; DELETE FROM entry');
      note(() => [db.isTransaction, db.prepare('SELECT count(*) AS n FROM entry').get()]);
      db.exec('ROLLBACK');
      note(() => [db.isTransaction, db.prepare('SELECT count(*) AS n FROM entry').get()]);
      note(() => db.exec('COMMIT'));
    },
  },
  {
    name: 'open and close',
    run: (db, note) => {
      const statement = db.prepare('SELECT 1');
      note(() => [db.isOpen, db.close(), db.isOpen]);
      note(() => db.close());
      note(() => db.exec('SELECT 1'));
      note(() => db.prepare('SELECT 1'));
      note(() => statement.get());
      note(() => db.isTransaction);
      note(() => db.open());
      note(() => db.open());
      note(() => db.prepare('SELECT 1 AS a').get());
    },
  },
  {
    name: 'function',
    run: (db, note) => {
      note(() => db.function('add', (a: number, b: number) => a + b));
      note(() => db.prepare('SELECT add(1, 2) AS a').get());
      note(() => db.prepare('SELECT add(1)'));
      db.function('kind', { useBigIntArguments: true, varargs: true }, (...values: unknown[]) =>
        values.map(value => typeof value).join(),
      );
      note(() => db.prepare("SELECT kind(1, 1.5, 'a', NULL, x'00') AS a").get());
      db.function('same', (value: unknown) => value);
      note(() => db.prepare('SELECT same(9007199254740993) AS a').get());
      note(() => db.prepare("SELECT same(x'01') AS a").get());
      db.function('wrong', () => ({}));
      note(() => db.prepare('SELECT wrong()').get());
      db.function('fail', () => {
        throw new RangeError('own');
      });
      note(() => db.prepare('SELECT fail()').get());
      note(() => db.function('a', 1));
    },
  },
  {
    name: 'aggregate',
    run: (db, note) => {
      db.exec(TABLE);
      const step = (sum: number, value: number): number => sum + value;
      note(() => db.aggregate('total_of', { start: 0, step }));
      note(() => db.prepare('SELECT total_of(id) AS a FROM entry').get());
      db.aggregate('moving', {
        start: () => 0,
        step,
        inverse: (sum: number, value: number) => sum - value,
        result: (sum: number) => `=${sum}`,
      });
      const window = 'OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND CURRENT ROW)';
      note(() => db.prepare(`SELECT moving(id) ${window} AS a FROM entry`).all());
      note(() => db.aggregate('none', { step }));
    },
  },
  {
    name: 'createTagStore',
    run: (db, note) => {
      db.exec(TABLE);
      const store = db.createTagStore(1);
      note(() => store.get`SELECT name FROM entry WHERE id = ${2}`);
      note(() => store.all`SELECT id FROM entry WHERE id < ${3}`);
      note(() => [...store.iterate`SELECT id FROM entry WHERE id < ${2}`]);
      note(() => store.run`INSERT INTO entry (id) VALUES (${30})`);
      note(() => [store.size, store.capacity]);
      store.clear();
      note(() => store.size);
    },
  },
  {
    name: 'a function returns the bytes of any view',
    run: (db, note) => {
      const { buffer } = new Uint8Array([1, 2, 3, 4]);
      db.function('data_view', () => new DataView(buffer, 1, 2));
      db.function('words', () => new Uint16Array(buffer, 2));
      note(() => db.prepare('SELECT hex(data_view()) AS a, hex(words()) AS b').get());
    },
  },
  {
    name: 'a template whose text has parameters',
    run: (db, note) => {
      const store = db.createTagStore(10);
      note(() => store.get`SELECT ? AS a, ${1} AS b`);
      note(() => store.get`SELECT :a AS a`);
      note(() => store.get`SELECT '${1}' AS a`);
      note(() => store.get`SELECT '?' AS a, ${1} AS b`);
    },
  },
  {
    name: 'a function returns an ArrayBuffer',
    run: (db, note) => {
      db.function('plain', () => new Uint8Array([1, 2]).buffer);
      db.function('shared', () => new SharedArrayBuffer(1));
      note(() => db.prepare('SELECT hex(plain()) AS a, hex(shared()) AS b').get());
    },
  },
  {
    name: 'the sqlite-type symbol',
    run: (db, note) => note(() => Reflect.get(db, Symbol.for('sqlite-type'))),
  },
  {
    name: 'backup: progress',
    run: async (db, note, { backup }) => {
      db.exec('CREATE TABLE a (x); CREATE TABLE b (x); CREATE TABLE c (x); CREATE TABLE d (x)');
      const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-backup-'));
      const file = path.join(directory, 'copy.db');
      try {
        const seen: unknown[] = [];
        const pages = await backup(db, file, { rate: 2, progress: state => seen.push({ ...state }) });
        note(() => [pages, seen, existsSync(file)]);
        const progress = (): never => {
          throw new Error('canceled');
        };
        const result = await backup(db, file, { rate: 1, progress }).catch((error: Error) => error.message);
        note(() => result);
      } finally {
        rmSync(directory, { recursive: true });
      }
    },
  },
  {
    name: 'the constructor',
    onlyInMemory: true,
    run: (_db, note, { DatabaseSync }) => {
      note(() => new DatabaseSync(undefined as unknown as string));
      note(() => new DatabaseSync('a\0b'));
      note(() => new DatabaseSync(':memory:', 1 as unknown as object));
      const closed = new DatabaseSync(':memory:', { open: false });
      note(() => closed.isOpen);
      note(() => closed.exec('SELECT 1'));
      closed.open();
      note(() => [closed.isOpen, closed.location()]);
      const quoted = new DatabaseSync(':memory:', {
        enableDoubleQuotedStringLiterals: true,
        returnArrays: true,
        readBigInts: true,
      });
      note(() => quoted.prepare('SELECT "text", 1').get());
      const loose = new DatabaseSync(':memory:', { enableForeignKeyConstraints: false });
      note(() => loose.prepare('PRAGMA foreign_keys').get());
    },
  },
];
