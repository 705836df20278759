/**
 * Prisma with `transactionMode: 'concurrent'`. The first argument is how the server is expected to run transactions.
 * Usage: node prisma-optimistic.mjs optimistic|locked <address of a node>...
 */

import assert from 'node:assert/strict';
import { connect, connectMany } from 'dqlite-node/client';
import { once, PrismaDqlite, transaction } from 'dqlite-node/prisma';
import generated from './generated/index.js';
import { TABLES } from './prisma-work.mjs';

const { PrismaClient } = generated;
const [expected, ...servers] = process.argv.slice(2);
const open = () => connect({ servers, database: 'optimistic.db', acquireTimeoutMs: 30_000, optimistic: true });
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

// The helper loses no update.
let attempts = 0;
const appendOnce = tx => {
  attempts++;
  return append(tx, 1, 'x');
};
await prisma.user.update({ where: { id: 1 }, data: { name: '' } });
await Promise.all(Array.from({ length: 8 }, () => transaction(prisma, appendOnce)));
assert.equal(await nameOf(prisma, 1), 'x'.repeat(8));
assert.equal(attempts > 8, expected === 'optimistic');
const create = email => tx => tx.user.create({ data: { email, name: '' } });
await assert.rejects(transaction(prisma, create('ada')), { code: 'P2002' });

if (expected === 'optimistic') {
  // A retry would fail on the second email address.
  const users = await transaction(prisma, async tx => [await create('c')(tx), await transaction(prisma, create('d'))]);
  assert.deepEqual(
    users.map(({ id }) => id),
    [3, 4],
  );
}

// Concurrent calls commit once for each key, and conflicts between keys are retried.
await prisma.user.update({ where: { id: 2 }, data: { name: '' } });
const results = await Promise.all(
  'aabbcc'.split('').map(key => once(prisma, key, async tx => (await append(tx, 2, key)).name)),
);
assert.match(await nameOf(prisma, 2), /^(?:abc|acb|bac|bca|cab|cba)$/);
assert.deepEqual([results[0], results[2], results[4]], [results[1], results[3], results[5]]);
await assert.rejects(
  once(prisma, 'failed', async tx => [await create('undone')(tx), await create('ada')(tx)]),
  { code: 'P2002' },
);
assert.equal(await prisma.user.count({ where: { email: 'undone' } }), 0);
await client.exec('CREATE TABLE note (user REFERENCES User DEFERRABLE INITIALLY DEFERRED)');
await assert.rejects(
  once(prisma, 'deferred', tx => tx.$executeRaw`INSERT INTO note VALUES (99)`),
  { code: 'P2003' },
);

// The guide shows how to recognize a missing database. Prisma 7.0.0 does not have that code.
if (expected === 'optimistic' && generated.Prisma.prismaVersion.client !== '7.0.0') {
  const tenants = await connectMany({ servers, create: false });
  const missing = new PrismaClient({ adapter: new PrismaDqlite(async () => tenants.get('missing')) });
  await assert.rejects(missing.user.count(), ({ code, meta }) => {
    assert.deepEqual([code, meta.driverAdapterError.cause.originalCode], ['P2039', 'SQLITE_CANTOPEN']);
    return true;
  });
  await tenants.close();
}

await Promise.all([prisma.$disconnect(), optimistic.$disconnect(), client.close()]);
