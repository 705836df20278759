/** Sequelize, knex and TypeORM 0.3 on the API of `sqlite3`. Usage: node sqlite3-orms.mjs, with the node in the environment */

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { pause } from './pause.mjs';

const require = createRequire(import.meta.url);
const sqlite3 = require('../../../dist/lib/drivers/sync/sqlite3/index.js');
const ROLLBACK = new Error('roll back');

async function sequelize() {
  const { Sequelize, DataTypes, UniqueConstraintError, ForeignKeyConstraintError } = require('sequelize');
  const db = new Sequelize({ dialect: 'sqlite', dialectModule: sqlite3, storage: 'sequelize.db', logging: false });
  const Author = db.define('author', { name: { type: DataTypes.STRING, unique: true }, isActive: DataTypes.BOOLEAN });
  const Book = db.define('book', { facts: DataTypes.JSON, lentAt: DataTypes.DATE, cover: DataTypes.BLOB });
  Author.hasMany(Book, { onDelete: 'CASCADE' });
  await db.sync();
  await db.getQueryInterface().changeColumn('books', 'cover', { type: DataTypes.BLOB, allowNull: true });
  const book = { facts: { pages: 3 }, lentAt: new Date(1e12), cover: Buffer.of(0, 1) };
  const { id } = await Author.create({ name: 'Ada', isActive: false, books: [book] }, { include: Book });
  const found = await Author.findByPk(id, { include: Book });
  const { facts, lentAt, cover } = found.books[0];
  assert.deepEqual([found.isActive, { facts, lentAt, cover }], [false, book]);
  await assert.rejects(Author.create({ name: 'Ada' }), UniqueConstraintError);
  await assert.rejects(Book.create({ authorId: 99 }), ForeignKeyConstraintError);
  // Each transaction has its own connection.
  await Promise.all(
    ['a', 'b', 'c'].map(name => db.transaction(transaction => Author.create({ name }, { transaction }))),
  );
  const undone = db.transaction(async transaction => {
    await Author.create({ name: 'undone' }, { transaction });
    assert.equal(await Author.count(), 4);
    throw ROLLBACK;
  });
  await assert.rejects(undone, ROLLBACK);
  return async () => {
    await Author.create({ name: 'Grace' });
    // The new connection has the settings of the old one.
    await assert.rejects(Book.create({ authorId: 99 }), ForeignKeyConstraintError);
    assert.equal(await Author.count(), 5);
    await db.close();
  };
}

async function knex() {
  class Client extends require('knex/lib/dialects/sqlite3') {
    _driver() {
      return sqlite3;
    }
  }
  const db = require('knex')({ client: Client, connection: { filename: 'knex.db' }, useNullAsDefault: true });
  const up = ({ schema }) =>
    schema.createTable('item', table => [table.increments(), table.string('name'), table.text('old')]);
  const migrationSource = {
    getMigrations: async () => ['first'],
    getMigrationName: name => name,
    getMigration: () => ({ up, down() {} }),
  };
  await db.migrate.latest({ migrationSource });
  assert.deepEqual(await db('item').insert({ name: 'a' }), [1]);
  await db.schema.alterTable('item', table => table.dropColumn('old'));
  assert.deepEqual(await db('item').insert({ name: 'b' }).returning('*'), [{ id: 2, name: 'b' }]);
  const open = await db.transaction();
  assert.equal(await open('item').update({ name: 'lost' }), 2);
  return async () => {
    // No statement of a transaction that was lost with the leader may commit on its own.
    for (const name of ['x', 'y']) await assert.rejects(open('item').insert({ name }), { code: 'SQLITE_ABORT' });
    await open.rollback();
    assert.deepEqual(await db('item').pluck('name'), ['a', 'b']);
    await db.destroy();
  };
}

async function typeorm() {
  const { DataSource, EntitySchema } = require('typeorm-sqlite3');
  const columns = {
    id: { type: Number, primary: true, generated: true },
    title: { type: String },
    isDone: { type: Boolean, default: false },
  };
  const Task = new EntitySchema({ name: 'Task', columns });
  const options = { type: 'sqlite', driver: sqlite3, database: 'typeorm.db', enableWAL: true, synchronize: true };
  const db = await new DataSource({ ...options, entities: [Task] }).initialize();
  await db.transaction(async outer => {
    await outer.save(Task, { title: 'kept' });
    const inner = outer.transaction(nested =>
      nested.save(Task, { title: 'undone' }).then(() => Promise.reject(ROLLBACK)),
    );
    await assert.rejects(inner, ROLLBACK);
  });
  return async () => {
    assert.deepEqual(await db.manager.save(Task, { title: 'later', isDone: true }), {
      id: 2,
      title: 'later',
      isDone: true,
    });
    assert.deepEqual(
      (await db.manager.find(Task)).map(({ title }) => title),
      ['kept', 'later'],
    );
    await db.destroy();
  };
}

const laterSteps = [await sequelize(), await typeorm(), await knex()];
await pause();
for (const step of laterSteps) await step();
