/** Quick reads that share a connection, against fake servers on simulated time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Connection } from '../../src/base/host/types.ts';
import { feature, type WireRequest } from '../../src/protocol/wire/index.ts';
import { notLeader, type FakeServer, type Reaction } from '../support/client/fake-server.ts';
import { SimulatedServers } from '../support/client/simulated-servers.ts';

const CALLERS = 10;
const noDatabase: Reaction = { kind: 'failure', code: 12, message: 'no database opened' };

const isRead = ({ kind }: WireRequest): boolean => kind === 'querySql';

/** Starts servers that read ahead, and a client that has classified `SELECT 1` to `SELECT 10` as quick. */
async function start(count: number, features: number = feature.session, maxConnections = 16) {
  const servers = await SimulatedServers.start(count);
  for (const server of servers.list) {
    server.features = features;
    server.react = (request, sql) => (isRead(request) ? { rows: [Number(sql.split(' ')[1])] } : 'default');
  }
  const db = await servers.run(servers.connect({ maxConnections }));
  const read = async (caller: number): Promise<void> => {
    assert.deepEqual(await db.query(`SELECT ${caller}`), [{ x: caller }]);
  };
  const all = (): Promise<unknown> => Promise.all(Array.from({ length: CALLERS }, (_, i) => read(i + 1)));
  await servers.run(all());
  return { servers, db, read, all, first: servers.list[0]! };
}

test('reads that were fast before are pipelined on one connection if the server supports read-ahead', async () => {
  for (const [features, busy] of [
    [feature.session, 1],
    [0, CALLERS],
  ] as const) {
    const { servers, db, all } = await start(1, features);
    const reading = all();
    await servers.scheduler.runUntil(() => db.pool.busy > 0, 100, 'reads are under way');
    assert.equal(db.pool.busy, busy);
    await servers.run(reading);
    assert.equal(db.pool.busy, 0);
    await servers.run(db.close());
  }
});

test('with a single connection, other calls are not starved by pipelined reads', async () => {
  const { servers, db, read } = await start(1, feature.session, 1);
  let isOver = false;
  const reading = Array.from({ length: CALLERS }, async (_, i) => {
    while (!isOver) await read(i + 1);
  });
  for (let i = 0; i < 5; i++) await servers.run(db.exec('INSERT 1'), 100);
  isOver = true;
  await servers.run(Promise.all(reading));
  await servers.run(db.close());
});

test('reads do not queue behind a slow read on a shared connection', async () => {
  const { servers, db, read, first } = await start(1);
  const usual = first.react;
  let stuck: Connection | undefined;
  first.react = (request, sql, connection) => {
    if (sql === 'SELECT 1') stuck ??= connection;
    return connection === stuck ? 'silence' : usual(request, sql, connection);
  };
  const slow = read(1);
  const others = Array.from({ length: CALLERS - 1 }, (_, i) => read(i + 2));
  await servers.run(Promise.all(others), 150);
  assert.equal(db.pool.busy, 1);
  stuck!.destroy();
  await servers.run(slow, 100);
  await servers.run(db.close());
});

test('after a leader change, all reads pipelined on the old connection go to the new leader', async () => {
  const { servers, db, all } = await start(2);
  const [first, second] = servers.list as [FakeServer, FakeServer];
  const usual = first.react;
  let refused = 0;
  // It regains leadership immediately, but has closed the database.
  first.react = (request, sql, connection) =>
    isRead(request) ? (refused++ === 0 ? notLeader : noDatabase) : usual(request, sql, connection);
  servers.elect(second.address);
  await servers.run(all());
  assert.equal(refused, CALLERS);
  await servers.run(db.close());
});
