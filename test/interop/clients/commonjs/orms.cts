// Each adapter in a CommonJS project must use the types and classes of the application's ORM.
import assert from 'node:assert/strict';
import { DqliteError } from 'dqlite-node/client';
import { drizzle } from 'dqlite-node/drizzle';
import { DqliteDialect, live } from 'dqlite-node/kysely';
import { PrismaDqlite } from 'dqlite-node/prisma';
import Database from 'dqlite-node/sync';
import { createTestDatabase } from 'dqlite-node/testing';
import { DrizzleQueryError, eq, TransactionRollbackError } from 'drizzle-orm';
import { sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { Kysely, SqliteAdapter } from 'kysely';
import { Prisma, PrismaClient } from './generated/index.js';

export async function main(): Promise<void> {
  const client = await createTestDatabase();
  await client.exec("CREATE TABLE Tag (name TEXT PRIMARY KEY); INSERT INTO Tag VALUES ('a')");
  const row = { name: 'a' };

  const db = drizzle(client);
  const tag = sqliteTable('Tag', { name: text().primaryKey() });
  const [found] = await db.select().from(tag).where(eq(tag.name, 'a'));
  assert.equal(found.name, 'a');
  // @ts-expect-error The row is not `any`.
  assert.equal(found.nothing, undefined);
  await assert.rejects(
    db.transaction(async tx => tx.rollback()),
    TransactionRollbackError,
  );
  await assert.rejects(
    async () => db.insert(tag).values(row),
    error => error instanceof DrizzleQueryError && error.cause instanceof DqliteError,
  );

  const dialect = new DqliteDialect(client);
  const kysely = new Kysely<{ Tag: typeof row }>({ dialect });
  assert.ok(dialect.createAdapter() instanceof SqliteAdapter);
  await assert.rejects(kysely.insertInto('Tag').values(row).execute(), DqliteError);
  for await (const rows of live(kysely.selectFrom('Tag').selectAll())) {
    assert.equal(rows[0].name, 'a');
    break;
  }

  const prisma = new PrismaClient({ adapter: new PrismaDqlite(async () => client) });
  assert.equal((await prisma.tag.findFirstOrThrow()).name, 'a');
  await assert.rejects(
    prisma.tag.create({ data: row }),
    error => error instanceof Prisma.PrismaClientKnownRequestError && error.code === 'P2002',
  );
  await prisma.$disconnect();
  new Database(':memory:').close();
}
