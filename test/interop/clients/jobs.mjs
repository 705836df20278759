/**
 * Adds and completes jobs through Drizzle and Prisma, in whichever versions are installed.
 * Usage: node jobs.mjs drizzle|prisma <address of a node>
 */

import assert from 'node:assert/strict';
import { defineQueue } from 'dqlite-node/jobs';
import { connect } from 'dqlite-node/client';

const [name, address] = process.argv.slice(2);
await using db = await connect({ servers: [address], database: 'jobs.db' });

async function open() {
  if (name === 'drizzle') {
    const orm = (await import('dqlite-node/drizzle')).drizzle(db);
    return [orm, work => orm.transaction(work)];
  }
  const { PrismaClient } = (await import('./generated/index.js')).default;
  const prisma = new PrismaClient({ adapter: new (await import('dqlite-node/prisma')).PrismaDqlite(db) });
  return [prisma, work => prisma.$transaction(work, { maxWait: 30_000, timeout: 30_000 })];
}

const [orm, transact] = await open();
const rollBack = work =>
  assert.rejects(
    transact(tx => work(tx).then(() => assert.fail('undone'))),
    /undone/,
  );
const queue = defineQueue('2027-01-01T00:00:00.000Z');
const runAt = new Date('2126-05-05T12:00:00.123Z');

assert.equal(await queue.remove(orm, { key: 'none' }), 0);
await rollBack(tx => queue.add(tx, 'first use'));
await transact(async tx => {
  assert.equal(await queue.addMany(tx, [{ payload: 1 }, { payload: { a: [null] } }]), 2);
  assert.ok(await queue.add(tx, 'later', { key: runAt.toJSON(), runAt, priority: 5 }));
  assert.equal(await queue.add(tx, 'duplicate', { key: runAt.toJSON() }), undefined);
});
await queue.add(orm, 'delayed', { delayMs: 2 ** 32, key: '007' });

const payloads = [];
await queue.runDue(db, async (payload, job) => {
  payloads.push(payload);
  await assert.rejects(job.complete(orm), { code: 'USAGE' });
  await rollBack(job.complete);
  await transact(job.complete);
  await assert.rejects(transact(job.complete), { code: 'ABORTED' });
});
assert.deepEqual(payloads, [1, { a: [null] }]);
const [delayed, later] = await queue.list(db);
assert.deepEqual([delayed.key, later.key, later.runAt, later.priority], ['007', runAt.toJSON(), runAt, 5]);
assert.equal(await queue.remove(orm, { key: runAt.toJSON() }), 1);
