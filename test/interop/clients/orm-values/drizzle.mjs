// Drizzle on our adapter and on libSQL, for test/interop/orm-values. It works with each supported version.

import { createClient } from '@libsql/client';
import { connect } from 'dqlite-node/client';
import { drizzle, live } from 'dqlite-node/drizzle';
import * as orm from 'drizzle-orm';
import { drizzle as drizzleLibsql } from 'drizzle-orm/libsql';
import { blob, customType, integer, numeric, real, sqliteTable, text } from 'drizzle-orm/sqlite-core';

const { defineRelations, eq, sql } = { ...orm };

const COLUMNS = {
  integer: integer(),
  boolean: integer({ mode: 'boolean' }),
  timestamp: integer({ mode: 'timestamp' }),
  timestampMs: integer({ mode: 'timestamp_ms' }),
  real: real(),
  text: text(),
  textJson: text({ mode: 'json' }),
  blob: blob({ mode: 'buffer' }),
  blobJson: blob({ mode: 'json' }),
  blobBigint: blob({ mode: 'bigint' }),
  numeric: numeric(),
  numericNumber: numeric({ mode: 'number' }),
  numericBigint: numeric({ mode: 'bigint' }),
  custom: customType({ dataType: () => '' })(),
};

const tables = Object.fromEntries(
  Object.entries(COLUMNS).map(([mapping, v]) => [
    mapping,
    sqliteTable(`t_${mapping}`, { id: integer().primaryKey(), v }),
  ]),
);
const config = defineRelations ? { relations: defineRelations(tables) } : { schema: tables };

async function firstResult(results) {
  for await (const rows of results) return rows;
}

function driverOf(db, readLive, close) {
  const select = (executor, mapping, id) =>
    executor.select({ v: tables[mapping].v }).from(tables[mapping]).where(eq(tables[mapping].id, id));
  const relational = (mapping, id) =>
    db.query[mapping].findMany({ columns: { v: true }, where: defineRelations ? { id } : eq(tables[mapping].id, id) });
  const update = (mapping, id, values) =>
    db.update(tables[mapping]).set(values).where(eq(tables[mapping].id, id)).returning({ v: tables[mapping].v });
  const valueOf = async rows => (await rows)[0].v;
  const reads = {
    select: (mapping, id) => select(db, mapping, id),
    relational,
    returning: (mapping, id) => update(mapping, id, { id }),
    prepared: async (mapping, id) => [await select(db, mapping, sql.placeholder('id')).prepare().get({ id })],
    subquery: (mapping, id) => db.select().from(select(db, mapping, id).as('inner')),
    transaction: (mapping, id) => db.transaction(tx => select(tx, mapping, id)),
    batch: async (mapping, id) => (await db.batch([db.run(sql`SELECT 1`), select(db, mapping, id)]))[1],
    relationalBatch: async (mapping, id) => (await db.batch([relational(mapping, id)]))[0],
    live: (mapping, id) => readLive(select(db, mapping, id)),
    relationalLive: (mapping, id) => readLive(relational(mapping, id)),
  };
  return {
    readMethods: Object.keys(reads),
    read: async (method, mapping, id) => valueOf(reads[method](mapping, id)),
    insert: async (mapping, id, v) =>
      valueOf(db.insert(tables[mapping]).values({ id, v }).returning({ v: tables[mapping].v })),
    update: async (mapping, id, v) => valueOf(update(mapping, id, { v })),
    close,
  };
}

export async function openAdapter(options) {
  const client = await connect(options);
  return driverOf(
    drizzle(client, config),
    query => firstResult(live(query)),
    () => client.close(),
  );
}

export async function openReference(options) {
  const client = createClient(options);
  return driverOf(
    drizzleLibsql({ client, ...config }),
    query => query,
    () => client.close(),
  );
}
