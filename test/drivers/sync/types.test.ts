/** Programs with the types of `@types/better-sqlite3` compile. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type BetterSqlite3 from 'better-sqlite3';
import Database, {
  DatabaseSync,
  type Database as OwnDatabase,
  type Options,
  type RunResult,
  type Statement,
  type Transaction,
} from '../../../src/drivers/sync/index.ts';

interface User {
  readonly id: number;
  readonly name: string;
}

test('statements are typed by their parameters and rows', () => {
  const db: Database.Database = new Database(':memory:', { timeout: 100 } satisfies Database.Options);
  db.exec('CREATE TABLE user (id INTEGER PRIMARY KEY, name TEXT)');
  const add: Database.Statement<[{ name: string }]> = db.prepare<{ name: string }>(
    'INSERT INTO user (name) VALUES (@name)',
  );
  const addAll: Database.Transaction<(names: string[]) => number> = db.transaction((names: string[]) => {
    for (const name of names) add.run({ name });
    return names.length;
  });
  const count: number = addAll.immediate(['Ada', 'Grace']);
  const user: User | undefined = db.prepare<[number], User>('SELECT * FROM user WHERE id = ?').get(2);
  const result: Database.RunResult = db.prepare('DELETE FROM user').run();
  assert.deepEqual([count, user, result.changes], [2, { id: 2, name: 'Grace' }, 2]);
  using other = new DatabaseSync(':memory:');
  assert.deepEqual(other.prepare('SELECT 1', { returnArrays: true }).get(), [1]);
});

test('a Database is assignable to the better-sqlite3 Database type', () => {
  const db: BetterSqlite3.Database = new Database(':memory:');
  const statement: BetterSqlite3.Statement<[number], User> = db.prepare<[number], User>('SELECT ? AS id');
  assert.deepEqual(statement.get(1), { id: 1 });
});

test('the types can be imported by name', () => {
  const options: Options = { timeout: 100 };
  const db: OwnDatabase = new Database(':memory:', options);
  const create: Statement = db.prepare('CREATE TABLE user (id)');
  const all: Transaction<() => RunResult> = db.transaction(() => create.run());
  assert.equal(all().changes, 0);
});

test('type annotations on user-defined functions are optional', () => {
  const db = new Database(':memory:').function('twice', value => 2 * value);
  db.function('sum', { deterministic: true }, (a: number, b: number) => a + b);
  db.aggregate('total_of', {
    start: 0,
    step: (total: number, value: number) => total + value,
    result: total => -total,
  });
  const count: Transaction = db.transaction(() => db.prepare('SELECT total_of(twice(sum(1, 2)))').pluck().get());
  assert.equal(count(), -6);
});
