/**
 * Prisma with `transactionMode: 'concurrent'`. The first argument is how the server is expected to run transactions.
 * Usage: node prisma-optimistic.mjs optimistic|locked <address of a node>...
 */

import assert from 'node:assert/strict';
import { connect } from 'dqlite-node/client';
import { PrismaDqlite } from 'dqlite-node/prisma';
import generated from './generated/index.js';
import { TABLES } from './prisma-work.mjs';

const { PrismaClient } = generated;
const [expected, ...servers] = process.argv.slice(2);
const open = () => connect({ servers, database: 'optimistic.db', acquireTimeoutMs: 30_000 });
const client = await open();
await client.exec(TABLES);
await client.exec("INSERT INTO User (id, email, name) VALUES (1, 'ada', ''), (2, 'bob', '')");
const transactionOptions = { maxWait: 30_000, timeout: 30_000 };
const prisma = new PrismaClient({ adapter: new PrismaDqlite(open), transactionOptions });
const adapter = new PrismaDqlite(open, { transactionMode: 'concurrent' });
const optimistic = new PrismaClient({ adapter, transactionOptions });

const nameOf = async (from, id) => (await from.user.findUniqueOrThrow({ where: { id } })).name;
const append = async (tx, id, text) => tx.user.update({ where: { id }, data: { name: (await nameOf(tx, id)) + text } });

if (expected === 'optimistic') {
  // Another client writes while the transaction is open. That is a conflict only if the row is the same.
  const overlapping = otherId =>
    optimistic.$transaction(async tx => {
      await append(tx, 1, 'a');
      await append(prisma, otherId, 'b');
    });
  await overlapping(2);
  await assert.rejects(overlapping(1), { code: 'P2034' });
  assert.deepEqual([await nameOf(prisma, 1), await nameOf(prisma, 2)], ['ab', 'b']);
}

// The retry loop of the guide loses no update.
let conflicts = 0;
async function transaction(work) {
  for (let attempt = 0; attempt < 3; attempt++) {
    try {
      return await optimistic.$transaction(work);
    } catch (error) {
      if (error.code !== 'P2034') throw error;
      conflicts++;
    }
  }
  return prisma.$transaction(work);
}
await prisma.user.update({ where: { id: 1 }, data: { name: '' } });
await Promise.all(Array.from({ length: 8 }, () => transaction(tx => append(tx, 1, 'x'))));
assert.equal(await nameOf(prisma, 1), 'x'.repeat(8));
if (expected === 'locked') assert.equal(conflicts, 0);

await Promise.all([prisma.$disconnect(), optimistic.$disconnect(), client.close()]);
