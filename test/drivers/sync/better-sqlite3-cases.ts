/** Uses of each documented method of better-sqlite3. They run on it and on `dqlite-node/sync`. */

import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type DatabaseClass from '../../../src/drivers/sync/index.ts';

export type Database = InstanceType<typeof DatabaseClass>;
type BackupProgress = DatabaseClass.BackupMetadata;
type Note = (step: () => unknown) => void;

export interface Case {
  readonly name: string;
  /** Replicated databases do not support this. The driver's error explains why. */
  readonly onlyInMemory?: true;
  readonly run: (db: Database, note: Note, Database: typeof DatabaseClass) => unknown;
}

const TABLE = `CREATE TABLE entry (id INTEGER PRIMARY KEY, name TEXT, weight REAL, data BLOB, more);
  INSERT INTO entry VALUES (1, 'ä', 1.5, x'00ff', NULL), (2, 'b', 2, NULL, 9007199254740993), (3, NULL, -0.5, x'', 'c')`;

const filled = (db: Database): Database => db.exec(TABLE);

export const CASES: readonly Case[] = [
  {
    name: 'prepare: properties',
    run: (db, note) => {
      filled(db);
      for (const sql of ['SELECT 1', 'INSERT INTO entry DEFAULT VALUES', 'BEGIN', 'DELETE FROM entry RETURNING id']) {
        const { reader, readonly, source, busy, database } = db.prepare(sql);
        note(() => ({ reader, readonly, source, busy, isOwn: database === db }));
      }
    },
  },
  {
    name: 'prepare: what it refuses',
    run: (db, note) => {
      note(() => db.prepare(''));
      note(() => db.prepare(';;'));
      note(() => db.prepare('-- nothing'));
      note(() => db.prepare('SELECT 1; SELECT 2'));
      note(() => db.prepare('SELECT 1; -- more').get());
      note(() => db.prepare('SELECT 1 /* ; SELECT 2 */ ;').get());
      note(() => db.prepare('SELEC'));
      note(() => db.prepare('SELECT * FROM missing'));
      note(() => db.prepare('SELECT "missing"'));
      note(() => db.prepare(123 as unknown as string));
      note(() => new (db.prepare('SELECT 1').constructor as new () => unknown)());
    },
  },
  {
    name: 'run: changes and rowids',
    run: (db, note) => {
      filled(db);
      note(() => db.prepare('INSERT INTO entry (name) VALUES (?), (?)').run('x', 'y'));
      note(() => db.prepare('UPDATE entry SET name = 1 WHERE id < 3').run());
      note(() => db.prepare('CREATE TABLE other (a)').run());
      note(() => db.prepare('DELETE FROM entry WHERE id = 99').run());
      note(() => db.prepare('INSERT INTO entry (id) VALUES (20) RETURNING *').run());
      note(() => db.prepare('SELECT * FROM entry').run());
      note(() =>
        db
          .prepare('INSERT INTO entry (id) VALUES (?)')
          .safeIntegers()
          .run(2n ** 60n),
      );
      note(() => db.prepare('INSERT INTO entry (id) VALUES (1)').run());
      note(() => db.prepare('INSERT OR IGNORE INTO entry (id) VALUES (1)').run());
    },
  },
  {
    name: 'run: constraints',
    run: (db, note) => {
      db.exec(
        `CREATE TABLE a (id INTEGER PRIMARY KEY, u UNIQUE, n NOT NULL, c CHECK (c > 0)) STRICT`.replace(' STRICT', ''),
      );
      db.exec('CREATE TABLE b (a REFERENCES a)');
      const insert = db.prepare('INSERT INTO a VALUES (?, ?, ?, ?)');
      note(() => insert.run(1, 1, 1, 1));
      note(() => insert.run(1, 2, 1, 1));
      note(() => insert.run(2, 1, 1, 1));
      note(() => insert.run(2, 2, null, 1));
      note(() => insert.run(2, 2, 1, 0));
      note(() => db.prepare('INSERT INTO b VALUES (5)').run());
      note(() => insert.run('text', 2, 1, 1));
    },
  },
  {
    name: 'get, all, pluck, raw and expand',
    run: (db, note) => {
      filled(db);
      const one = db.prepare('SELECT * FROM entry WHERE id = ?');
      note(() => one.get(1));
      note(() => one.get(99));
      note(() => one.all(99));
      note(() => db.prepare('SELECT * FROM entry').all());
      note(() => db.prepare('SELECT name, id FROM entry').pluck().all());
      note(() => db.prepare('SELECT name, id FROM entry').raw().all());
      note(() => db.prepare('SELECT e.id, f.id, 1 + 1 AS sum FROM entry e, entry f LIMIT 1').expand().get());
      note(() => db.prepare('SELECT id, name FROM entry').pluck().raw().get());
      note(() => db.prepare('SELECT id, name FROM entry').raw().pluck(false).get());
      note(() => db.prepare('SELECT id, name FROM entry').raw().raw(false).get());
      note(() => db.prepare('SELECT id AS a, name AS a FROM entry').get());
      note(() => db.prepare('DELETE FROM entry').get());
      note(() => db.prepare('DELETE FROM entry').all());
      note(() => db.prepare('DELETE FROM entry').pluck());
      note(() => db.prepare('SELECT 1').pluck(1 as unknown as boolean));
      note(() => db.prepare('DELETE FROM entry WHERE id > 1 RETURNING id').all());
    },
  },
  {
    name: 'iterate',
    run: (db, note) => {
      filled(db);
      const rows = db.prepare('SELECT id FROM entry');
      note(() => [...rows.iterate()]);
      const iterator = rows.iterate();
      note(() => rows.busy);
      note(() => iterator.next());
      note(() => rows.get());
      note(() => db.prepare('DELETE FROM entry').run());
      note(() => db.exec('DELETE FROM entry'));
      note(() => db.prepare('SELECT count(*) FROM entry').pluck().get());
      note(() => db.close());
      note(() => iterator.return?.());
      note(() => iterator.next());
      note(() => rows.busy);
      note(() => db.prepare('INSERT INTO entry (id) VALUES (7)').iterate());
      note(() => {
        const counted = 'WITH RECURSIVE c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x FROM c';
        for (const x of db.prepare(counted).pluck().iterate()) if (x === 5) return x;
        return undefined;
      });
    },
  },
  {
    name: 'bind: values',
    run: (db, note) => {
      const kind = db.prepare('SELECT ? AS value, typeof(?1) AS type'.replace('?1', '?'));
      const values = [1, 1.5, NaN, Infinity, 'text', 'a\0b', '', null, undefined, 5n, 2n ** 63n, Buffer.from('é')];
      for (const value of values) note(() => kind.get(value, value));
      for (const value of [true, Symbol('a'), () => {}, new Date(0), /a/]) note(() => kind.get(value, 1));
      note(() => kind.get(new Float32Array([1]), 1));
      note(() => kind.get([1, 2]));
      note(() => kind.get([1], 2));
      // oxlint-disable-next-line no-sparse-arrays -- the test is about them
      note(() => kind.get([, 1]));
    },
  },
  {
    name: 'bind: parameters',
    run: (db, note) => {
      const named = db.prepare('SELECT :a AS a, @b AS b, $c AS c, :a AS d, ? AS e');
      note(() => named.get({ a: 1, b: 2, c: 3 }, 4));
      note(() => named.get(4, { a: 1, b: 2, c: 3, unused: 9 }));
      note(() => named.get({ a: 1, b: 2 }, 4));
      note(() => named.get({ a: 1, b: 2, c: 3 }));
      note(() => named.get({ a: 1, b: 2, c: 3 }, 4, 5));
      note(() => named.get(1, 2, 3, 4, 5));
      note(() => named.get(4));
      note(() => named.get({ a: 1 }, { b: 2, c: 3 }, 4));
      note(() => named.get(new URL('file:///a'), 4));
      note(() => named.get(Object.assign(Object.create(null) as object, { a: 1, b: 2, c: 3 }), 4));
      const two = db.prepare('SELECT ? AS a, ? AS b');
      note(() => two.get(1));
      note(() => two.get(1, 2, 3));
      note(() => two.get({}));
      const bound = db.prepare('SELECT ? AS a').bind(7);
      note(() => bound.get());
      note(() => bound.get(8));
      note(() => bound.bind(8));
      note(() => db.prepare('SELECT ?2 AS b, ?1 AS a').get({ 1: 'x', 2: 'y' }));
    },
  },
  {
    name: 'columns',
    run: (db, note) => {
      filled(db);
      note(() => db.prepare('SELECT id, name AS n, weight + 1, e.data FROM entry e').columns());
      note(() => db.prepare('DELETE FROM entry').columns());
      const all = db.prepare('SELECT * FROM entry');
      note(() => all.columns().length);
    },
  },
  {
    name: 'safeIntegers and defaultSafeIntegers',
    run: (db, note) => {
      const sql = 'SELECT 9007199254740993 AS large, 1 AS small, 1.0 AS real';
      note(() => db.prepare(sql).get());
      note(() => db.prepare(sql).safeIntegers().get());
      note(() => db.prepare(sql).safeIntegers(false).get());
      note(() => db.defaultSafeIntegers() === db);
      note(() => db.prepare(sql).get());
      note(() => db.prepare(sql).safeIntegers(false).raw().get());
      note(() => db.defaultSafeIntegers(false).prepare(sql).pluck().get());
      note(() => db.defaultSafeIntegers(1 as unknown as boolean));
    },
  },
  {
    name: 'transaction',
    run: (db, note) => {
      filled(db);
      const add = db.prepare('INSERT INTO entry (name) VALUES (?)');
      const count = db.prepare('SELECT count(*) FROM entry').pluck();
      const addAll = db.transaction(function (this: unknown, names: string[]) {
        for (const name of names) add.run(name);
        if (names.includes('stop')) throw new RangeError('stop');
        return [db.inTransaction, this === undefined ? 'none' : this];
      });
      note(() => addAll(['a', 'b']));
      note(() => addAll.call('self', ['c']));
      note(() => [count.get(), db.inTransaction]);
      note(() => addAll(['d', 'stop']));
      note(() => [count.get(), db.inTransaction]);
      const outer = db.transaction(() => {
        addAll(['e']);
        try {
          addAll(['f', 'stop']);
        } catch {
          // Only the inner transaction is rolled back.
        }
        return count.get();
      });
      for (const mode of ['default', 'deferred', 'immediate', 'exclusive'] as const) note(() => outer[mode]());
      note(() => [outer.database === db, outer.immediate.deferred === outer.deferred]);
      note(() => db.transaction(async () => {})());
      note(() => db.inTransaction);
      note(() => db.transaction(1 as unknown as () => void));
      note(() => db.transaction(() => db.exec('COMMIT'))());
      note(() => db.transaction(() => void db.exec('ROLLBACK; BEGIN'))());
    },
  },
  {
    name: 'BEGIN, SAVEPOINT and ROLLBACK by hand',
    run: (db, note) => {
      filled(db);
      const count = db.prepare('SELECT count(*) FROM entry').pluck();
      const state = (): unknown => [db.inTransaction, count.get()];
      note(() => db.prepare('BEGIN').run());
      note(() => db.exec('DELETE FROM entry WHERE id = 1; SAVEPOINT one; DELETE FROM entry').inTransaction);
      note(state);
      note(() => db.exec('ROLLBACK TO one; RELEASE one').inTransaction);
      note(state);
      note(() => db.exec('ROLLBACK').inTransaction);
      note(state);
      note(() => db.exec('SAVEPOINT a; SAVEPOINT b; DELETE FROM entry; RELEASE b').inTransaction);
      note(() => db.exec('RELEASE a').inTransaction);
      note(state);
      note(() => db.exec('COMMIT'));
      note(() => db.exec('BEGIN; BEGIN'));
      note(() => db.inTransaction);
      note(() => db.exec('INSERT INTO entry (id) VALUES (1); INSERT OR ROLLBACK INTO entry (id) VALUES (1)'));
      note(state);
      note(() =>
        db.exec('BEGIN; CREATE TABLE fresh (a); INSERT INTO fresh VALUES (1)').prepare('SELECT * FROM fresh').all(),
      );
      note(() => db.exec('ROLLBACK').prepare('SELECT * FROM fresh'));
    },
  },
  {
    name: 'exec',
    run: (db, note) => {
      note(() => db.exec('CREATE TABLE a (b); INSERT INTO a VALUES (1); SELECT * FROM a; -- end') === db);
      note(() => db.exec('') === db);
      note(() => {
        const trigger =
          'CREATE TRIGGER t AFTER INSERT ON a BEGIN DELETE FROM a WHERE b = 1; DELETE FROM a WHERE b = 2; END';
        return db.exec(`${trigger}; INSERT INTO a VALUES (3)`).open;
      });
      note(() => db.exec('INSERT INTO a VALUES (4); INSERT INTO missing VALUES (1); INSERT INTO a VALUES (5)'));
      note(() => db.prepare('SELECT * FROM a').all());
      note(() => db.exec(1 as unknown as string));
    },
  },
  {
    name: 'pragma',
    run: (db, note) => {
      filled(db);
      note(() => db.pragma('user_version'));
      note(() => db.pragma('user_version = 7'));
      note(() => db.pragma('user_version', { simple: true }));
      note(() => db.pragma('foreign_keys', { simple: true }));
      note(() => db.pragma('table_info(entry)'));
      note(() => db.pragma('synchronous = NORMAL'));
      note(() => db.pragma('busy_timeout = 4000'));
      note(() => db.pragma('temp_store = MEMORY'));
      note(() => db.pragma('cache_size = 32000'));
      note(() => db.pragma(1 as unknown as string));
      note(() => db.pragma('user_version', { simple: 1 as unknown as boolean }));
    },
  },
  {
    name: 'temporary tables, changes() and last_insert_rowid()',
    run: (db, note) => {
      filled(db);
      note(() =>
        db.exec('CREATE TEMP TABLE scratch (a); INSERT INTO scratch VALUES (5)').prepare('SELECT * FROM scratch').all(),
      );
      note(() => db.prepare('UPDATE entry SET name = 2').run().changes);
      note(() => db.prepare('SELECT changes() AS changes').get());
      note(() => db.prepare('INSERT INTO entry (id) VALUES (77)').run());
      note(() => db.prepare('SELECT last_insert_rowid() AS id').get());
    },
  },
  {
    name: 'close',
    run: (db, note) => {
      const statement = db.prepare('SELECT 1');
      note(() => [db.open, db.close() === db, db.open, db.inTransaction]);
      note(() => db.close() === db);
      note(() => statement.get());
      note(() => db.prepare('SELECT 1'));
      note(() => db.exec('SELECT 1'));
      note(() => db.pragma('user_version'));
      note(() => db.function('f', () => 1));
      note(() => db.transaction(() => 1));
      note(() => db.explain('SELECT 1'));
    },
  },
  {
    name: 'explain',
    run: (db, note) => {
      filled(db);
      const steps = (sql: string): unknown => {
        const [first] = db.explain(sql);
        return [Object.keys(first!), first!['opcode']];
      };
      note(() => steps('SELECT * FROM entry WHERE id = ? AND name = @name'));
      note(() => steps('DELETE FROM entry'));
      note(() => db.prepare('SELECT count(*) FROM entry').pluck().get());
      note(() => db.explain('SELECT * FROM missing'));
      note(() => db.explain(1 as unknown as string));
    },
  },
  {
    name: 'backup: progress',
    run: async (db, note) => {
      filled(db).exec('CREATE TABLE large (a); INSERT INTO large VALUES (zeroblob(20000))');
      const directory = mkdtempSync(path.join(tmpdir(), 'dqlite-node-backup-'));
      const file = path.join(directory, 'copy.db');
      const copy = async (progress: (state: BackupProgress) => unknown, target = file): Promise<void> => {
        const seen: unknown[] = [];
        const note1 = (state: BackupProgress): number => {
          seen.push({ ...state });
          return progress(state) as number;
        };
        const result = await db.backup(target, { progress: note1 }).catch((error: unknown) => error);
        note(() => {
          if (result instanceof Error) throw result;
          return result;
        });
        note(() => [seen, existsSync(target)]);
      };
      try {
        await copy(() => {
          throw new SyntaxError('stopped');
        });
        await copy(() => 'all');
        await copy(() => null);
        await copy(({ remainingPages }) => Math.max(2, remainingPages - 2));
        await copy(() => undefined);
        await copy(() => Infinity);
        const other = path.join(directory, 'other.txt');
        writeFileSync(other, 'this is no database, but a text that somebody needs');
        await copy(() => undefined, other);
        note(() => readFileSync(other, 'utf8'));
      } finally {
        rmSync(directory, { recursive: true });
      }
    },
  },
  {
    name: 'unsafeMode',
    run: (db, note) => {
      filled(db);
      db.unsafeMode();
      for (const id of db.prepare('SELECT id FROM entry').pluck().iterate()) {
        note(() => db.prepare('INSERT INTO entry (name) VALUES (?)').run(id).changes);
        if (id === 2) break;
      }
      db.unsafeMode(false);
      const iterator = db.prepare('SELECT id FROM entry').iterate();
      note(() => db.prepare('DELETE FROM entry').run());
      iterator.return?.();
    },
  },
  {
    name: 'function',
    run: (db, note) => {
      filled(db);
      note(() => db.function('add', (a: number, b: number) => a + b) === db);
      note(() => db.prepare('SELECT add(id, 10) FROM entry').pluck().all());
      note(() => db.prepare('SELECT add(1)'));
      db.function('count_of', { varargs: true, deterministic: true }, (...values: unknown[]) => values.length);
      note(() => db.prepare('SELECT count_of(), count_of(1, 2, 3)').raw().get());
      db.function('kind', (value: unknown) =>
        Buffer.isBuffer(value) ? 'buffer' : value === null ? 'null' : typeof value,
      );
      note(() => db.prepare("SELECT kind(1), kind('a'), kind(NULL), kind(1.5)").raw().get());
      db.function('big', { safeIntegers: true }, (value: unknown) => typeof value);
      note(() => db.prepare('SELECT big(1)').pluck().get());
      db.function('fail', () => {
        throw new RangeError('own');
      });
      note(() => db.prepare('SELECT fail()').get());
      db.function('object', () => ({}));
      note(() => db.prepare('SELECT object()').get());
      db.function('huge', () => 2n ** 64n);
      note(() => db.prepare('SELECT huge()').get());
      db.function('busy', () => db.prepare('SELECT 1').get());
      note(() => db.prepare('SELECT busy()').get());
      note(() => db.prepare('SELECT 1').pluck().get());
      db.function('direct', { directOnly: true }, () => 1);
      note(() => db.exec('CREATE VIEW v AS SELECT direct()').prepare('SELECT * FROM v'));
      note(() => db.function('', () => 1));
      note(() => db.function('a', {}));
    },
  },
  {
    name: 'aggregate',
    run: (db, note) => {
      filled(db);
      const step = (sum: number, value: number): number => sum + value;
      note(() => db.aggregate('total_of', { start: 0, step }) === db);
      note(() => db.prepare('SELECT total_of(id) FROM entry').pluck().get());
      note(() => db.prepare('SELECT total_of(id) FROM entry WHERE 0').pluck().get());
      db.aggregate('listed', {
        start: () => [],
        step: (list: unknown[], value: unknown) => void list.push(value),
        result: (list: unknown[]) => list.join(),
      });
      note(() => db.prepare('SELECT listed(id), id % 2 AS odd FROM entry GROUP BY odd').all());
      db.aggregate('moving', {
        start: 0,
        step,
        inverse: (sum: number, value: number) => sum - value,
        result: (sum: number) => `=${sum}`,
      });
      const window = 'OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND CURRENT ROW)';
      note(() => db.prepare(`SELECT moving(id) ${window} FROM entry`).pluck().all());
      note(() => db.prepare(`SELECT total_of(id) ${window} FROM entry`));
      db.aggregate('fails', {
        step: () => {
          throw new TypeError('own');
        },
      });
      note(() => db.prepare('SELECT fails(id) FROM entry').get());
      note(() => db.aggregate('none', {} as { step: () => void }));
    },
  },
  {
    name: 'table',
    run: (db, note) => {
      db.table('numbers', {
        columns: ['value'],
        parameters: ['count', 'start'],
        *rows(count: number, start = 0) {
          for (let i = 0; i < count; i++) yield { value: start + i };
        },
      });
      note(() => db.prepare('SELECT * FROM numbers(3)').pluck().all());
      note(() => db.prepare('SELECT * FROM numbers(2, 5)').all());
      note(() => db.prepare('SELECT a.value, b.value FROM numbers(2) a JOIN numbers(a.value + 1) b').raw().all());
      note(() => db.prepare('SELECT * FROM numbers(NULL)').all());
      note(() => db.prepare('SELECT * FROM numbers WHERE count > 1'));
      db.table('wrong', {
        columns: ['a'],
        *rows() {
          yield { b: 1 };
        },
      });
      note(() => db.prepare('SELECT * FROM wrong').all());
      note(() => db.table('none', { columns: [], *rows() {} }));
      note(() => db.table('none', { columns: ['a'], rows: () => [] }));
    },
  },
  {
    name: 'table: CREATE VIRTUAL TABLE',
    onlyInMemory: true,
    run: (db, note) => {
      db.table('named', (first: string) => ({
        columns: ['word'],
        *rows() {
          yield [first];
        },
      }));
      note(() => db.exec('CREATE VIRTUAL TABLE words USING named(hello)').prepare('SELECT * FROM words').all());
      note(() => db.prepare('SELECT * FROM named'));
    },
  },
  {
    name: 'serialize, and a database from a file',
    run: (db, note, Database) => {
      filled(db);
      const bytes = db.serialize();
      note(() => [bytes.length, bytes.subarray(0, 15).toString()]);
      const copy = new Database(bytes);
      note(() => [copy.memory, copy.name, copy.readonly]);
      note(() =>
        copy.exec("INSERT INTO entry (name) VALUES ('new')").prepare('SELECT count(*) FROM entry').pluck().get(),
      );
      const fixed = new Database(bytes, { readonly: true });
      note(() => fixed.prepare('SELECT count(*) FROM entry').pluck().get());
      note(() => fixed.exec('DELETE FROM entry'));
      note(() => new Database(Buffer.from('no database')).prepare('SELECT * FROM sqlite_schema').all());
      note(() => db.serialize({ attached: '' }));
    },
  },
  {
    name: 'the constructor',
    onlyInMemory: true,
    run: (_db, note, Database) => {
      const shown = ({ name, open, inTransaction, readonly, memory }: Database): unknown => ({
        ...{ name, open, inTransaction, readonly, memory },
      });
      note(() => shown(new Database(':memory:')));
      note(() => shown(new Database()));
      note(() => shown(new Database('')));
      note(() => (Database as unknown as () => Database)() instanceof Database);
      note(() => new Database(1 as unknown as string));
      note(() => new Database(':memory:', 1 as unknown as object));
      note(() => new Database(':memory:', { readOnly: true } as object));
      note(() => new Database(':memory:', { memory: true } as object));
      note(() => new Database(':memory:', { readonly: true }));
      note(() => new Database(':memory:', { timeout: -1 }));
      note(() => new Database(':memory:', { timeout: undefined as unknown as number }));
      note(() => new Database(':memory:', { timeout: 2 ** 31 }));
      note(() => new Database(':memory:', { verbose: 1 as unknown as null }));
    },
  },
  {
    name: 'SqliteError',
    onlyInMemory: true,
    run: (_db, note, { SqliteError }) => {
      const error = new SqliteError('text', 'SQLITE_X');
      note(() => [error.name, error.message, error.code, error instanceof Error, error instanceof SqliteError]);
      note(() => [Object.keys(error), String(error)]);
      note(() => new SqliteError('text', 1 as unknown as string));
      note(() => new SqliteError(undefined as unknown as string, 'A').message);
    },
  },
  {
    name: 'functions that throw while rows are iterated',
    run: (db, note) => {
      db.exec('CREATE TABLE power (value INTEGER); INSERT INTO power VALUES (1), (2), (4), (8), (16)');
      let calls = 0;
      db.function('third', (value: number) => {
        if (++calls > 2) throw new RangeError('own');
        return value;
      });
      const values: unknown[] = [];
      const rows = db.prepare('SELECT third(value) FROM power').pluck();
      note(() => {
        for (const value of rows.iterate()) values.push(value);
      });
      note(() => values);
      note(() => rows.busy);
      for (const thrown of [null, 'text', { own: true }]) {
        db.function('thrower', () => {
          throw thrown;
        });
        note(() => {
          try {
            return db.prepare('SELECT thrower()').get();
          } catch (error) {
            return ['thrown', error];
          }
        });
      }
    },
  },
  {
    name: 'functions with the same name',
    run: (db, note) => {
      db.function('f', () => 0);
      db.function('f', (_a: unknown) => 1);
      db.function('f', (_a: unknown, _b: unknown) => 2);
      note(() => db.prepare('SELECT f(), f(1), f(1, 1)').raw().get());
      db.function('f', (_a: unknown) => 'new');
      note(() => db.prepare('SELECT f(), f(1), f(1, 1)').raw().get());
      note(() => db.exec('SELECT f()').open);
    },
  },
  {
    name: 'aggregates: start, undefined and NULL',
    run: (db, note) => {
      db.exec('CREATE TABLE n (v); INSERT INTO n VALUES (3), (5), (7), (11); CREATE TABLE none (v)');
      const one = (sql: string): unknown => db.prepare(`SELECT ${sql}`).pluck().get();
      const seen: unknown[] = [];
      db.aggregate('undefined_start', { start: undefined, step: (state: unknown) => void seen.push(state) });
      note(() => [one('undefined_start(v) FROM n'), seen]);
      db.aggregate('kept', { start: 10, step: (sum: number, v: number) => (v === 5 ? undefined : sum + v) });
      note(() => one('kept(v) FROM n'));
      db.aggregate('to_null', { start: 10, step: (_sum: number, _v: number) => null });
      note(() => one('to_null(v) FROM n'));
      db.aggregate('no_values', { step: (sum: unknown) => `z${String(sum)}` });
      note(() => [
        one('no_values() FROM n'),
        one('no_values(*) FROM n'),
        one('no_values() FROM none'),
        one('no_values()'),
      ]);
      let results = 0;
      db.aggregate('counted', {
        start: () => ({ sum: 0 }),
        step: (state: { sum: number }, v: number) => void (state.sum += v),
        inverse: (state: { sum: number }, v: number) => void (state.sum -= v),
        result: (state: { sum: number }) => state.sum + 1000 * results++,
      });
      const over = 'OVER (ORDER BY rowid ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING)';
      note(() => db.prepare(`SELECT counted(v) ${over} FROM n`).pluck().all());
      note(() => results);
    },
  },
  {
    name: 'bigints in functions, with and without defaultSafeIntegers',
    run: (db, note) => {
      const kind = (value: unknown): string => typeof value;
      db.function('a', kind);
      db.defaultSafeIntegers();
      db.function('b', kind);
      db.function('c', { safeIntegers: false }, kind);
      db.table('d', {
        columns: ['x'],
        *rows(value: unknown) {
          yield [kind(value)];
        },
      });
      note(() => db.prepare('SELECT a(?), b(?), c(?), (SELECT x FROM d(?))').raw().get(1n, 1n, 1n, 1n));
    },
  },
  {
    name: 'integers that numbers cannot hold exactly arrive as numbers, unless the program wants bigints',
    run: (db, note) => {
      const large = 2n ** 60n + 1n;
      const kind = (value: unknown): string => `${typeof value} ${String(value)}`;
      db.function('a', kind);
      db.aggregate('b', { step: (_state: unknown, value: unknown) => kind(value) });
      const columns = ['x'];
      db.table('c', {
        columns,
        *rows(value: unknown) {
          yield [kind(value)];
        },
      });
      note(() => db.prepare('SELECT a(?), b(?), (SELECT x FROM c(?))').raw().get(large, large, large));
    },
  },
  {
    name: 'statements as text',
    run: (db, note) => {
      filled(db);
      const statement = db.prepare('SELECT id FROM entry WHERE name = ? OR data = ? OR id > ?');
      note(() => String(statement));
      note(() => statement.all('b', null, 5n));
      note(() => String(statement));
      statement.bind("it's", Buffer.from([0, 255]), 5n);
      note(() => String(statement));
      note(() => String(db.prepare('SELECT @a, @a').bind({ a: 'ä'.repeat(40) })));
      note(() => String(db.prepare('SELECT ?, ?').bind(`${'a'.repeat(31)}äb`, Buffer.alloc(40, 7))));
      note(() => String(db.prepare('SELECT ?').bind('a'.repeat(32))));
      const reals = [25, 0.1, 1e21, 1.5e-7, -0.5, 123_456_789_012_345_680, 1 / 3, 100_000, 0.0001, 1e15, 0, NaN];
      for (const value of reals) note(() => String(db.prepare('SELECT ?').bind(value)));
      note(() => String(db.prepare("SELECT '?', ?, @a, ?, @a /* ? */").bind(1n, 2n, { a: 3n })));
      note(() => String(db.prepare('SELECT ?;').bind('')));
      db.exec('CREATE TABLE other (a)');
      note(() => String(statement));
      db.close();
      note(() => String(statement));
    },
  },
  {
    name: 'virtual tables: rows, parameters and rowids',
    run: (db, note) => {
      const rows = [
        [1, 'a'],
        [1, 'a', 2],
        [1],
        [],
        [1, new Date(0)],
        { x: 1, y: 2 },
        { x: 1 },
        { x: 1, y: 2, z: 3 },
        5,
      ];
      db.table('given', {
        columns: ['x', 'y'],
        *rows(i: number) {
          yield rows[i];
        },
      });
      for (const i of rows.keys()) note(() => db.prepare('SELECT rowid, * FROM given(?)').all(i));
      note(() => db.prepare('SELECT * FROM given WHERE "$1" = 0').all());
      note(() => db.prepare('SELECT * FROM given(1, 2)'));
      note(() => db.prepare('SELECT * FROM given WHERE "$1" > 0'));
    },
  },
  {
    name: 'calls from a function are refused',
    run: (db, note) => {
      const read = db.prepare('SELECT 5');
      db.function('inside', () => {
        note(() => db.prepare('SELECT 1'));
        note(() => db.exec('SELECT 1'));
        note(() => db.pragma('cache_size'));
        note(() => db.function('other', () => 1));
        note(() => read.get());
        note(() => read.pluck());
        note(() => read.columns());
        note(() => db.close());
        note(() => [db.open, db.inTransaction]);
      });
      db.prepare('SELECT inside()').get();
      note(() => read.get());
    },
  },
  {
    name: 'settings of a connection',
    run: (db, note) => {
      note(() => db.pragma('cache_size', { simple: true }));
      db.pragma('cache_size = -8000');
      note(() => db.pragma('cache_size', { simple: true }));
      db.pragma('synchronous = NORMAL');
      note(() => db.pragma('synchronous', { simple: true }));
      note(() => db.pragma('busy_timeout', { simple: true }));
      note(() => db.pragma('table_info', { simple: true }));
      note(() => db.pragma('PRAGMA cache_size'));
      note(() => db.pragma('cache_size; PRAGMA cache_size'));
    },
  },
  {
    name: 'verbose',
    run: (db, note, Database) => {
      const lines: unknown[] = [];
      const logged = new Database(':memory:', { verbose: line => void lines.push(line) });
      const select = logged.prepare('SELECT ?');
      logged.exec('SELECT 5');
      logged.exec('CREATE TABLE a (b); INSERT INTO a VALUES (1)');
      select.get(10n);
      select.all('text');
      select.iterate(20n).return?.();
      note(() => [...select.iterate(25n)].length);
      logged.pragma('user_version');
      note(() => lines);
      note(() => db.open);
    },
  },
];
