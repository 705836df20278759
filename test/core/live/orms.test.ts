/** Live queries of Drizzle and Kysely. test/interop compares more kinds of queries, on each supported version. */

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Cache } from 'drizzle-orm/cache/core';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { CamelCasePlugin, DummyDriver, Kysely, ParseJSONResultsPlugin, type Dialect } from 'kysely';
import { jsonArrayFrom } from 'kysely/helpers/sqlite';
import type { Client } from '../../../src/client/index.ts';
import { drizzle, live as liveDrizzle } from '../../../src/drivers/drizzle/index.ts';
import { DqliteDialect, live as liveKysely } from '../../../src/drivers/kysely/index.ts';
import { Node } from '../../../src/node/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

interface Schema {
  readonly owner: { id: number; fullName: string };
  readonly task: { id: number; ownerId: number; isDone: boolean; dueAt: Date; tags: string[] };
}

const task = sqliteTable('task', { id: integer(), isDone: integer({ mode: 'boolean' }), tags: text({ mode: 'json' }) });

/** `true` only if the two types are the same. */
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;

let node: Node;
after(() => node.close());
const directory = temporaryDirectory({ after });
let client: Client;
let kysely: Kysely<Schema>;

before(async () => {
  node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory });
  client = await node.connect('tasks');
  await client.exec(`CREATE TABLE owner (id INTEGER PRIMARY KEY, full_name TEXT); INSERT INTO owner VALUES (1, 'Ada');
    CREATE TABLE task (id INTEGER PRIMARY KEY, owner_id INT, is_done BOOLEAN, due_at DATETIME, tags TEXT)`);
  await addTask();
  const plugins = [new ParseJSONResultsPlugin(), new CamelCasePlugin()];
  kysely = new Kysely<Schema>({ dialect: new DqliteDialect(client), plugins });
});

const addTask = (): Promise<unknown> =>
  client.exec(`INSERT INTO task VALUES (NULL, 1, true, '2026-02-03 04:05:06', '["urgent"]')`);

test('a Kysely live query returns what execute() does, with joins and plugins', async () => {
  const query = kysely
    .selectFrom('owner')
    .innerJoin('task', 'task.ownerId', 'owner.id')
    .select(['fullName', 'isDone', 'dueAt', 'tags'])
    .select(eb => jsonArrayFrom(eb.selectFrom('task').select('ownerId')).as('allTasks'));
  let results = 0;
  for await (const rows of liveKysely(query)) {
    assert.ok(true satisfies Same<typeof rows, Awaited<ReturnType<typeof query.execute>>>);
    assert.deepEqual(rows, await query.execute());
    assert.deepEqual([rows[0]!.tags, rows[0]!.allTasks[0]], [['urgent'], { ownerId: 1 }]);
    if (++results === 3) break;
    await addTask();
  }
  assert.equal(results, 3);
});

test('a Drizzle live query honors the casing option and bypasses the cache', async () => {
  class Unused extends Cache {
    strategy = (): 'all' => 'all';
    get = (): never => assert.fail('the cache was read');
    put = (): never => assert.fail('the cache was written');
    onMutate = async (): Promise<void> => {};
  }
  const loop = liveDrizzle(drizzle(client, { casing: 'snake_case', cache: new Unused() }).select().from(task).limit(1));
  const rows = (await loop.next()).value!;
  assert.ok(true satisfies Same<typeof rows, (typeof task.$inferSelect)[]>);
  assert.deepEqual(rows, [{ id: 1, isDone: true, tags: ['urgent'] }]);
  await loop.return();
});

test('return() and an abort signal end a live query loop that is waiting for a commit', async () => {
  const openers = [
    (signal?: AbortSignal) => liveKysely(kysely.selectFrom('task').select('id'), { signal }),
    (signal?: AbortSignal) => liveDrizzle(drizzle(client).select({ id: task.id }).from(task), { signal }),
  ];
  for (const open of openers) {
    for (const hasStarted of [false, true]) {
      const loop = open();
      if (hasStarted) await loop.next();
      const waiting = loop.next();
      await loop.return();
      assert.equal((await waiting).done, true);
    }
    const controller = new AbortController();
    const loop = open(controller.signal);
    await loop.next();
    const waiting = loop.next();
    controller.abort();
    await assert.rejects(waiting, { code: 'ABORTED' });
  }
});

test('a Kysely live query rejects writes, transactions and other dialects', async () => {
  // @ts-expect-error not a select
  await assert.rejects(liveKysely(kysely.deleteFrom('task').returningAll()).next(), { code: 'USAGE' });
  assert.notDeepEqual(await client.query('SELECT id FROM task'), []);
  await kysely
    .transaction()
    .execute(tx => assert.rejects(liveKysely(tx.selectFrom('task').selectAll()).next(), /cannot run in a transaction/));
  const dialect: Dialect = Object.assign(new DqliteDialect(client), { createDriver: () => new DummyDriver() });
  await assert.rejects(
    liveKysely(new Kysely<Schema>({ dialect }).selectFrom('task').selectAll()).next(),
    /DqliteDialect/,
  );
});

test('Drizzle and Kysely pass resume to the live query', async () => {
  const options = { resume: 'yes' as never };
  const expected = { code: 'USAGE', message: /"resume" must be true or false/ };
  await assert.rejects(liveKysely(kysely.selectFrom('owner').selectAll(), options).next(), expected);
  await assert.rejects(liveDrizzle(drizzle(client).select().from(task), options).next(), expected);
});
