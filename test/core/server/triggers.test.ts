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

const COLUMNS = Array.from({ length: 60 }, (_, i) => `c${i}`);
const forColumns = (count: number, sql: (column: string) => string, separator = ' '): string =>
  COLUMNS.slice(0, count).map(sql).join(separator);
const triggerOf = (body: string): string =>
  `CREATE TABLE source (a); CREATE TRIGGER g AFTER INSERT ON source BEGIN ${body} END`;
const upsertOf = (count: number): string =>
  `INSERT INTO wide (c0) VALUES (1) ${forColumns(count, name => `ON CONFLICT (${name}) DO UPDATE SET ${name} = 2`)}`;
const WIDE = `CREATE TABLE wide (${COLUMNS.join()});
  ${forColumns(60, name => `CREATE UNIQUE INDEX ${name} ON wide (${name});`)}`;
const FIRE = 'INSERT INTO source VALUES (1)';

/** Each returns a schema, and a statement that compiles `count` changes besides its own. */
const DISJOINT_UPDATES: Record<string, (count: number) => [schema: string, statement: string]> = {
  'a trigger': count => [WIDE + triggerOf(forColumns(count, name => `UPDATE wide SET ${name} = 1;`)), FIRE],
  'a trigger that uses UPDATE FROM': count => [
    WIDE + triggerOf(forColumns(count, name => `UPDATE wide SET ${name} = a FROM source;`)),
    FIRE,
  ],
  'a virtual table': count => [
    `CREATE VIRTUAL TABLE words USING fts5 (${COLUMNS.join()});` +
      triggerOf(forColumns(count, name => `UPDATE words SET ${name} = 1;`)),
    FIRE,
  ],
  'an upsert': count => [WIDE, upsertOf(count)],
  'an upsert in a trigger': count => [WIDE + triggerOf(`${upsertOf(count - 1)};`), FIRE],
  'foreign keys that reference their own table': count => [
    `CREATE TABLE t (id INTEGER PRIMARY KEY, ${forColumns(count, name => `${name} REFERENCES t ON DELETE SET NULL`, ',')})`,
    'DELETE FROM t',
  ],
  'foreign keys that cascade in their own table': count => [
    `CREATE TABLE t (a, b, ${forColumns(count, name => `${name}, ${name}b`, ',')}, PRIMARY KEY (a, b),
      ${forColumns(count, name => `FOREIGN KEY (${name}, ${name}b) REFERENCES t ON UPDATE CASCADE`)})`,
    'UPDATE t SET a = 1',
  ],
};

for (const [name, sqlOf] of Object.entries(DISJOINT_UPDATES)) {
  test(`updates of different columns count separately in ${name}`, async t => {
    const server = await TestNode.start({ engine: { sqlite: { ...defaultEngineOptions.sqlite, maxTriggers: 50 } } });
    t.after(() => server.close());
    const run = async (count: number): Promise<void> => {
      const client = await server.connect(`app${count}`);
      for (const sql of sqlOf(count)) await client.exec(sql);
    };
    await run(49);
    await fails(run(50), 18, REFUSAL);
  });
}

test('an update counts as one change, whatever its columns are set to', async t => {
  const server = await TestNode.start({ engine: { sqlite: { ...defaultEngineOptions.sqlite, maxTriggers: 50 } } });
  t.after(() => server.close());
  const client = await server.connect('app');
  await client.exec(`CREATE TABLE wide (${COLUMNS.join()});
    CREATE VIEW latest AS SELECT max(c0) AS c FROM wide`);
  const values = [
    'c0',
    '(SELECT c FROM latest)',
    '(SELECT sum(c0) OVER () FROM wide)',
    '(WITH v (a) AS (VALUES (1), (2)) SELECT a FROM v)',
    "(SELECT value FROM json_each('[1]'))",
    'c0 IN (VALUES (1), (2), (3))',
  ];
  const assignments = values.map(value => forColumns(60, name => `${name} = ${value}`, ','));
  for (const set of [...assignments, `(${COLUMNS.join()}) = (SELECT * FROM wide)`]) {
    const updates = `UPDATE wide SET ${set}; INSERT INTO wide (c0) VALUES (NULL) ON CONFLICT DO UPDATE SET ${set};`;
    await client.exec(`${updates} ${triggerOf(updates)}; ${FIRE}; DROP TABLE source`);
  }
});
