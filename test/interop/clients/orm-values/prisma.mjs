// Prisma on our adapter and on libSQL, for test/interop/orm-values. The test generates the client, with a model per field type.

import { PrismaLibSql } from '@prisma/adapter-libsql';
import { connect } from 'dqlite-node/client';
import { PrismaDqlite } from 'dqlite-node/prisma';
import generated from './generated/index.js';

function driverOf(adapter) {
  const prisma = new generated.PrismaClient({ adapter, errorFormat: 'minimal' });
  const valueOf = async row => (await row).v;
  const update = (mapping, id, data) => valueOf(prisma[`t_${mapping}`].update({ where: { id }, data }));
  // Not `findUnique`, which merges concurrent calls into one query.
  const find = (executor, mapping, id) => valueOf(executor[`t_${mapping}`].findFirst({ where: { id } }));
  const reads = {
    select: (mapping, id) => find(prisma, mapping, id),
    returning: (mapping, id) => update(mapping, id, { id }),
    transaction: (mapping, id) =>
      prisma.$transaction(tx => find(tx, mapping, id), { maxWait: 60_000, timeout: 60_000 }),
  };
  return {
    readMethods: Object.keys(reads),
    read: (method, mapping, id) => reads[method](mapping, id),
    insert: (mapping, id, v) => valueOf(prisma[`t_${mapping}`].create({ data: { id, v } })),
    update: (mapping, id, v) => update(mapping, id, { v }),
    close: () => prisma.$disconnect(),
  };
}

export const openAdapter = async options => driverOf(new PrismaDqlite(() => connect(options)));

export const openReference = async options => driverOf(new PrismaLibSql(options));
