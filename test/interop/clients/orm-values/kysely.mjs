// Kysely on our dialect and on libSQL, for test/interop/orm-values.

import { createClient } from '@libsql/client';
import { LibsqlDialect } from '@libsql/kysely-libsql';
import { connect } from 'dqlite-node/client';
import { DqliteDialect } from 'dqlite-node/kysely';
import { Kysely } from 'kysely';

function driverOf(db, close) {
  const select = (executor, mapping, id) => executor.selectFrom(`t_${mapping}`).select('v').where('id', '=', id);
  const update = (mapping, id, values) =>
    db.updateTable(`t_${mapping}`).set(values).where('id', '=', id).returning('v');
  const valueOf = async query => (await query.executeTakeFirstOrThrow()).v;
  const reads = {
    select: (mapping, id) => valueOf(select(db, mapping, id)),
    returning: (mapping, id) => valueOf(update(mapping, id, { id })),
    transaction: (mapping, id) => db.transaction().execute(tx => valueOf(select(tx, mapping, id))),
  };
  return {
    readMethods: Object.keys(reads),
    read: (method, mapping, id) => reads[method](mapping, id),
    insert: (mapping, id, v) => valueOf(db.insertInto(`t_${mapping}`).values({ id, v }).returning('v')),
    update: (mapping, id, v) => valueOf(update(mapping, id, { v })),
    close,
  };
}

export async function openAdapter(options) {
  const db = new Kysely({ dialect: new DqliteDialect(await connect(options)) });
  return driverOf(db, () => db.destroy());
}

export async function openReference(options) {
  const client = createClient(options);
  return driverOf(new Kysely({ dialect: new LibsqlDialect({ client }) }), () => client.close());
}
