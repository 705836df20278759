/** One statement cannot make all clients wait while SQLite compiles thousands of triggers. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defaultEngineOptions } from '../../../src/core/engine/index.ts';
import { fails } from '../../support/client/connection.ts';
import { TestNode } from '../../support/cluster/node.ts';

const REFUSAL = /cause more than 50 changes to tables \(maxTriggers\)/;

test('a schema that takes too long to load cannot be extended further', async t => {
  const server = await TestNode.start({ engine: { maxSchemaBytes: 100_000 } });
  t.after(() => server.close());
  const client = await server.connect('app');
  const columns = Array.from({ length: 100 }, (_, column) => `column_${column}`).join();
  const create = async (): Promise<void> => {
    for (let number = 0; number < 100; number++) await client.exec(`CREATE TABLE t${number} (${columns})`);
  };
  await fails(create(), 18, /uses more than 100000 bytes of memory \(maxSchemaBytes\)/);
  await fails(client.exec('ALTER TABLE t0 ADD COLUMN another'), 18, /maxSchemaBytes/);
  // Everything else works, and dropping a few tables frees capacity.
  await client.exec('INSERT INTO t0 (column_1) VALUES (1)');
  await client.exec('CREATE TEMP TABLE own (a)');
  for (let number = 0; number < 10; number++) await client.exec(`DROP TABLE t${number}`);
  await client.exec('CREATE TABLE t0 (a)');
  await (await server.connect('other')).exec('CREATE TABLE t (a)');
});

test('chains of triggers and cascades have a depth limit', async t => {
  const server = await TestNode.start({ engine: { sqlite: { ...defaultEngineOptions.sqlite, maxTriggers: 50 } } });
  t.after(() => server.close());
  const client = await server.connect('app');
  await client.exec('CREATE TABLE t0 (a); CREATE TABLE p0 (id INTEGER PRIMARY KEY)');
  for (let i = 1; i <= 60; i++) {
    await client.exec(`
      CREATE TABLE t${i} (a);
      CREATE TRIGGER g${i} AFTER INSERT ON t${i - 1} BEGIN INSERT INTO t${i} VALUES (new.a); END;
      CREATE TABLE p${i} (id INTEGER PRIMARY KEY REFERENCES p${i - 1} ON DELETE CASCADE);`);
  }
  await fails(client.exec('INSERT INTO t0 VALUES (1)'), 18, REFUSAL);
  await fails(client.exec('DELETE FROM p0'), 18, REFUSAL);
  await client.exec('BEGIN');
  await fails(client.exec('INSERT INTO t0 VALUES (1)'), 18, REFUSAL);
  await client.exec('COMMIT');
  // A shorter chain works, and so does every statement that fixes the schema.
  await client.exec('INSERT INTO t20 VALUES (1)');
  assert.deepEqual(await client.query('SELECT (SELECT count(*) FROM t0), (SELECT count(*) FROM t60)'), [[0, 1]]);
  await client.exec('DROP TRIGGER g30');
  await client.exec('INSERT INTO t0 VALUES (1)');
});

test('an update counts as one change, however many columns it sets', async t => {
  const server = await TestNode.start({ engine: { sqlite: { ...defaultEngineOptions.sqlite, maxTriggers: 50 } } });
  t.after(() => server.close());
  const client = await server.connect('app');
  const columns = Array.from({ length: 60 }, (_, i) => `c${i}`);
  const increments = columns.map(name => `${name} = ${name} + 1`).join();
  await client.exec(`CREATE TABLE wide (id INTEGER PRIMARY KEY, ${columns.join()})`);
  await client.exec(`UPDATE wide SET ${increments}`);
  await client.exec(`INSERT INTO wide (id) VALUES (1) ON CONFLICT DO UPDATE SET ${increments}`);
  for (const count of [49, 50]) {
    await client.exec(`CREATE TABLE t${count} (a);
      CREATE TRIGGER g${count} AFTER INSERT ON t${count} BEGIN ${`UPDATE wide SET ${increments};`.repeat(count)} END`);
  }
  await client.exec('INSERT INTO t49 VALUES (1)');
  await fails(client.exec('INSERT INTO t50 VALUES (1)'), 18, REFUSAL);
  // Each of these columns has a foreign key action of its own.
  await client.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY);
    CREATE TABLE child (${columns.map(name => `${name} REFERENCES parent ON DELETE SET NULL`).join()})`);
  await fails(client.exec('DELETE FROM parent'), 18, REFUSAL);
});

test('each step of a cascade through the columns of one table counts as a change', async t => {
  const server = await TestNode.start({ engine: { sqlite: { ...defaultEngineOptions.sqlite, maxTriggers: 50 } } });
  t.after(() => server.close());
  const client = await server.connect('app');
  const steps = Array.from({ length: 60 }, (_, i) => i);
  await client.exec(`CREATE TABLE t (c0, ${steps.map(i => `c${i + 1} REFERENCES t (c${i}) ON UPDATE CASCADE`).join()});
    ${steps.map(i => `CREATE UNIQUE INDEX i${i} ON t (c${i});`).join('')}`);
  await fails(client.exec('UPDATE t SET c0 = 1'), 18, REFUSAL);
  await client.exec('UPDATE t SET c20 = 1');
});
