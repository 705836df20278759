/** `dqlite-node/drizzle` and its types with each supported release line of Drizzle. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Node } from '../../src/node/index.ts';
import { run } from '../support/child.ts';
import { projectWith } from '../support/builds/packages.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const PROGRAM = 'drizzle-driver.mjs';
const DEADLINE_MS = 120_000;

const SCHEMA = 'const config = { schema: { seat } }; type Db = DqliteDatabase<typeof config.schema>;';
const RELATIONS = `import { defineRelations } from 'drizzle-orm';
const config = { relations: defineRelations({ seat }) }; type Db = DqliteDatabase<typeof config.relations>;`;

/** `exactly` rejects `any`, which is what an unresolved declaration becomes. */
const typedProgram = (config: string): string => `
import type { Client } from 'dqlite-node/client';
import { drizzle, DqliteDatabase, live } from 'dqlite-node/drizzle';
import { integer, sqliteTable } from 'drizzle-orm/sqlite-core';
declare const client: Client;
declare function exactly<T>(): <U extends T>(value: U, ...notAny: 0 extends 1 & U ? [never] : []) => void;
const seat = sqliteTable('seat', { number: integer().primaryKey() });
${config}
const db = drizzle(client, config);
exactly<Db>()(db);
exactly<Db>()(new DqliteDatabase(client, config));
exactly<Client>()(db.$client);
exactly<Client>()((null! as ReturnType<typeof drizzle>).$client);
exactly<number>()((await db.insert(seat).values({ number: 1 })).rowsAffected);
exactly<number>()((await drizzle(client).select().from(seat))[0].number);
exactly<number>()((await db.batch([db.query.seat.findMany()]))[0][0].number);
exactly<number>()(await db.transaction(async tx => (await tx.query.seat.findFirst())!.number, { retries: 3 }));
await client.once('key', async tx => exactly<number>()((await drizzle(tx, config).query.seat.findFirst())!.number));
for await (const rows of live(db.select().from(seat))) exactly<number>()(rows[0].number);
for await (const rows of live(db.select().from(seat).prepare())) exactly<number>()(rows[0].number);
for await (const row of live(db.query.seat.findFirst())) exactly<number | undefined>()(row?.number);
for await (const count of live(db.$count(seat))) exactly<number>()(count);
// @ts-expect-error
for await (const rows of live(db.query.seat.findMany())) rows[0].nothing;
// @ts-expect-error
db.query.nothing;
// @ts-expect-error
drizzle(client, { nothing: true });
// @ts-expect-error
drizzle('app.db');
`;

for (const [installed, config] of [
  ['drizzle-orm-oldest', SCHEMA],
  ['drizzle-orm', SCHEMA],
  ['drizzle-orm-next-oldest', RELATIONS],
  ['drizzle-orm-next', RELATIONS],
] as const) {
  test(`Drizzle queries and transactions work with ${installed}`, async t => {
    const node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
    t.after(() => node.close());
    const cwd = projectWith(t, { 'drizzle-orm': installed }, [PROGRAM]);
    const { code, stderr } = await run(t, process.execPath, [PROGRAM, node.address, installed], {
      cwd,
      deadlineMs: DEADLINE_MS,
    });
    assert.equal(code, 0, stderr);
  });

  test(`Drizzle infers result types with ${installed}`, async t => {
    const cwd = projectWith(t, { 'drizzle-orm': installed }, []);
    const compilerOptions = { target: 'es2022', module: 'nodenext', strict: true, noEmit: true, skipLibCheck: true };
    writeFileSync(path.join(cwd, 'program.mts'), typedProgram(config));
    writeFileSync(path.join(cwd, 'tsconfig.json'), JSON.stringify({ compilerOptions, files: ['program.mts'] }));
    const tsc = path.join(ROOT, 'node_modules/typescript/bin/tsc');
    const { code, stdout } = await run(t, process.execPath, [tsc, '-p', cwd], { deadlineMs: DEADLINE_MS });
    assert.equal(code, 0, stdout);
  });
}

test("the guide's recipe for drizzle-seed replaces the rows of related tables", async t => {
  await using node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
  const cwd = projectWith(t, { 'drizzle-orm': 'drizzle-orm', 'drizzle-seed': 'drizzle-seed' }, []);
  const recipe = blocksOf('docs/guides/drizzle.md').find(({ text }) => text.includes('drizzle-seed'))!.text;
  const program = `
    import { drizzle } from 'dqlite-node/drizzle';
    import { connect } from 'dqlite-node/client';
    import { integer, sqliteTable } from 'drizzle-orm/sqlite-core';
    const parent = sqliteTable('parent', { id: integer().primaryKey() });
    const schema = { parent, child: sqliteTable('child', { parent: integer().references(() => parent.id) }) };
    await using client = await connect({ servers: ['${node.address}'], database: 'app.db' });
    await client.exec(\`CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (parent INTEGER REFERENCES parent);
      INSERT INTO parent VALUES (-1); INSERT INTO child VALUES (-1)\`);
    ${recipe}
    console.log(JSON.stringify(await client.query('SELECT count(*) AS count, min(parent) > 0 AS isNew FROM child')));`;
  writeFileSync(path.join(cwd, 'seed.mjs'), program);
  const { code, stdout, stderr } = await run(t, process.execPath, ['seed.mjs'], { cwd, deadlineMs: DEADLINE_MS });
  assert.deepEqual([code, stdout], [0, '[{"count":10,"isNew":1}]\n'], stderr);
});
