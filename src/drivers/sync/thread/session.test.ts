/** A transaction that is lost with its leader has no effect, even if the application continues. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from '../../../client/index.ts';
import { nodejsHost } from '../../../base/host/index.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import { SQLITE_CONSTRAINT } from '../../../base/lib/sqlite-codes.ts';
import { OpenDatabases, type NodeAccess } from './databases.ts';
import { DriverSession } from './session.ts';

const leader = { isDqliteNode: false };

/** A client that records its statements. Its connection breaks at a statement that contains the word `lost`. */
function fakeClient(ran: string[]): Client {
  const exec = async (sql: string): Promise<object> => {
    if (sql.includes('lost')) throw new DqliteError('CONNECTION', 'the connection broke', { committed: 'unknown' });
    ran.push(sql);
    return { rowsAffected: 1, lastInsertId: 1n };
  };
  return { reserve: async () => ({ exec, session: leader, release: async () => {} }) } as unknown as Client;
}

test('after losing its leader, a transaction rejects all statements until it is rolled back', async () => {
  const ran: string[] = [];
  const session = new DriverSession(fakeClient(ran), nodejsHost(), 1000, false);
  await session.run('BEGIN', []);
  await session.run('INSERT INTO a VALUES (1)', []);
  await assert.rejects(session.run('INSERT INTO lost VALUES (2)', []), /the connection broke/);
  assert.equal(session.takeEffects().outcome, 'rolled back');
  const isRefused = { code: 'SQLITE', sqliteName: 'SQLITE_ABORT_ROLLBACK', committed: false };
  await assert.rejects(session.run('INSERT INTO a VALUES (3)', []), isRefused);
  await session.run('ROLLBACK TO one', []);
  await session.run('RELEASE one', []);
  await assert.rejects(session.script('INSERT INTO a VALUES (4); INSERT INTO a VALUES (5)'), isRefused);
  await assert.rejects(session.run('COMMIT', []), isRefused);
  assert.equal(session.inTransaction, false);
  // Applications send this after a failed COMMIT.
  await session.run('ROLLBACK', []);
  assert.equal(session.inTransaction, false);
  await session.run('INSERT INTO a VALUES (6)', []);
  assert.deepEqual(ran, ['BEGIN IMMEDIATE', 'INSERT INTO a VALUES (1)', 'INSERT INTO a VALUES (6)']);
});

test('BEGIN is retried when its connection breaks, and reports no effect if it times out', async () => {
  const lost = new DqliteError('CONNECTION', 'the connection broke', { committed: 'unknown' });
  let losses = 1;
  const exec = async (): Promise<object> => {
    if (losses-- > 0) throw lost;
    return { rowsAffected: 0, lastInsertId: 0n };
  };
  const client = {
    reserve: async () => ({ exec, session: leader, release: async () => {} }),
    cluster: { leader: async () => ({}) },
  } as unknown as Client;
  const session = new DriverSession(client, nodejsHost(), 1000, false);
  await session.run('BEGIN', []);
  assert.equal(session.inTransaction, true);
  await session.run('COMMIT', []);
  losses = Infinity;
  const hasty = new DriverSession(client, nodejsHost(), 1, false);
  await assert.rejects(hasty.run('BEGIN', []), { code: 'CONNECTION', committed: false });
  await assert.rejects(hasty.run('INSERT INTO a VALUES (1)', []), { committed: 'unknown' });
});

test('a read that outlasts its timeout on a hung leader is retried once, if there is a new leader', async () => {
  const read = async (losses: number, hasLeader: boolean): Promise<unknown> => {
    let attempts = 0;
    const result = async (): Promise<object> => {
      if (attempts++ < losses)
        throw new DqliteError('CONNECTION', 'the leader is not responding', { committed: false });
      return { columns: [], rows: [] };
    };
    const client = {
      reserve: async () => ({ query: () => ({ result }), session: leader, release: async () => {} }),
      cluster: { leader: async () => (hasLeader ? {} : Promise.reject(new DqliteError('NO_LEADER', 'no leader'))) },
    } as unknown as Client;
    const outcome = await new DriverSession(client, nodejsHost(), 0, true).rows('SELECT 1', [], 1).then(
      () => 'ok',
      (error: DqliteError) => error.code,
    );
    return [outcome, attempts];
  };
  assert.deepEqual(await read(1, true), ['ok', 2]);
  assert.deepEqual(await read(Infinity, true), ['CONNECTION', 2]);
  assert.deepEqual(await read(1, false), ['CONNECTION', 1]);
});

test('a statement that fails midway is treated as a possible write', async () => {
  const failures = [
    new DqliteError('SQLITE', 'UNIQUE constraint failed', { sqliteCode: SQLITE_CONSTRAINT, committed: 'unknown' }),
    new DqliteError('CONNECTION', 'the connection broke', { committed: 'unknown' }),
  ];
  const exec = (): Promise<never> => Promise.reject(failures.shift());
  const client = { reserve: async () => ({ exec, session: leader, release: async () => {} }) } as unknown as Client;
  const session = new DriverSession(client, nodejsHost(), 1, false);
  await assert.rejects(session.script('INSERT INTO a VALUES (1); INSERT INTO a VALUES (1)'), /UNIQUE/);
  assert.ok(session.takeEffects().needsCatchUp);
  // Without a leader there is no way to know when the write has reached this replica, and reads must continue.
  await assert.rejects(session.script('INSERT INTO a VALUES (2)'), /broke/);
  assert.ok(!session.takeEffects().needsCatchUp);
});

test('an error after a lost transaction does not report that rollback again', async () => {
  const databases = new OpenDatabases({
    clock: nodejsHost().clock,
    node() {},
    startNodeIfLost() {},
    connect: async () => fakeClient([]),
    export: () => Promise.reject(new DqliteError('IO', 'the disk is full')),
  } as unknown as NodeAccess);
  const id = await databases.open({ database: 'app.db', timeoutMs: 1000, isReadOnly: false });
  await databases.call(id, 'run', 'BEGIN', []);
  assert.equal((await databases.call(id, 'run', 'DELETE FROM lost', [])).failed?.code, 'SQLITE_ABORT_ROLLBACK');
  await databases.call(id, 'run', 'ROLLBACK', []);
  assert.equal((await databases.call(id, 'export', 'copy.db')).failed?.code, 'SQLITE_CANTOPEN');
});
