/**
 * Prisma on `PrismaDqlite`, without HTTP. The test kills the leader at `in a transaction`.
 * Usage: node prisma-adapter.mjs <address of a node>...
 */

import assert from 'node:assert/strict';
import { connect } from 'dqlite-node/client';
import { PrismaDqlite } from 'dqlite-node/prisma';
import generated from './generated/index.js';
import { pause } from './pause.mjs';
import { TABLES, work } from './prisma-work.mjs';

const { Prisma, PrismaClient } = generated;
const open = () => connect({ servers: process.argv.slice(2), database: 'prisma.db', acquireTimeoutMs: 30_000 });
const client = await open();
await client.exec(TABLES);
const prisma = new PrismaClient({ adapter: new PrismaDqlite(open) });
await work(prisma, Prisma, { code: 'P2002' });

// Violated constraints have Prisma's codes, and say which.
const email = 'ada@example.com';
await assert.rejects(prisma.user.create({ data: { email } }), ({ code, meta }) => {
  assert.deepEqual([code, meta.driverAdapterError.cause.constraint], ['P2002', { fields: ['email'] }]);
  return true;
});
const orphan = { title: 'Orphan', authorId: 999 };
await assert.rejects(prisma.post.create({ data: orphan }), { code: 'P2003' });
await assert.rejects(prisma.user.delete({ where: { email } }), { code: 'P2003' });
await assert.rejects(prisma.$executeRaw`INSERT INTO User (email) VALUES (NULL)`, /NOT NULL/);

// A Decimal that is stored as an INTEGER is not divided as one.
const { id } = await prisma.post.findFirstOrThrow({ where: { title: 'Notes' } });
const set = price => prisma.post.update({ where: { id }, data: { price } });
await set(5);
assert.equal(String((await set({ divide: 2 })).price), '2.5');

// Raw queries have the types of the columns, and those of the values elsewhere.
const [raw] = await prisma.$queryRaw`
  SELECT views, price, published, createdAt, facts, count(*) AS n, ${7n} AS seven, NULL AS none FROM Post WHERE id = ${id}`;
assert.deepEqual(raw, {
  views: 9_007_199_254_740_993n,
  price: new Prisma.Decimal('2.5'),
  published: true,
  createdAt: new Date('2026-02-03T04:05:06.789Z'),
  facts: { pages: [1, 2] },
  n: 1n,
  seven: 7n,
  none: null,
});
const covers = prisma.$queryRaw`SELECT cover FROM Post WHERE id = ${id}`;
if (Prisma.prismaVersion.client === '7.0.0') await assert.rejects(covers, /Cannot serialize value .* as Bytes/);
else assert.deepEqual(await covers, [{ cover: Uint8Array.of(0, 255) }]);
const mixed = await prisma.$queryRaw`SELECT 2 AS sum UNION ALL SELECT 2.5`;
assert.deepEqual(mixed, [{ sum: 2 }, { sum: 2.5 }]);

// Two instances that read and then write do not lose a step, and none of them fails.
const other = new PrismaClient({ adapter: new PrismaDqlite(open) });
const step = instance =>
  instance.$transaction(
    async tx => {
      const { views } = await tx.post.findUniqueOrThrow({ where: { id } });
      await tx.post.update({ where: { id }, data: { views: views + 1n } });
    },
    { maxWait: 30_000, timeout: 30_000 },
  );
await prisma.post.update({ where: { id }, data: { views: 0 } });
await Promise.all(Array.from({ length: 40 }, (_, i) => step(i % 2 === 0 ? prisma : other)));
assert.equal((await other.post.findUniqueOrThrow({ where: { id } })).views, 40n);
await other.$disconnect();
assert.equal(await other.user.count(), 3); // Prisma connects again
await other.$disconnect();

// The leader is lost in the middle: nothing of the transaction has happened, and the code says that it can run again.
const lost = prisma.$transaction(
  async tx => {
    await tx.user.create({ data: { email: 'half@example.com' } });
    console.log('in a transaction');
    await pause();
    await tx.user.create({ data: { email: 'whole@example.com' } });
  },
  { timeout: 60_000 },
);
await assert.rejects(lost, { code: 'P2034' });
assert.equal(await prisma.user.count(), 3);
await prisma.$transaction(tx => tx.user.create({ data: { email: 'late@example.com' } }));
assert.equal(await prisma.user.count(), 4);
await prisma.$disconnect();
await client.close();
