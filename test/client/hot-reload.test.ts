/** What development servers do to a client. `test/interop/frameworks.test.ts` runs the real ones. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, createClient, type Client } from '../../src/client/index.ts';
import type * as fragments from '../../src/client/parsing/fragment.ts';
import type * as reals from '../../src/client/real.ts';
import { TestCluster } from '../support/cluster/cluster.ts';

test('in development mode, creating a new client makes the previous client release its idle connections', async t => {
  const cluster = await TestCluster.start(t, 1);
  const servers = [(await (await cluster.client('app')).cluster.leader()).address];
  const open = async (database: string, options = {}): Promise<Client> => {
    const db = await connect({ servers, database, ...options });
    t.after(() => db.close());
    return db;
  };
  const production = await open('app');
  await open('app');
  process.env['NODE_ENV'] = 'development';
  t.after(() => void delete process.env['NODE_ENV']);
  const [old, other] = [await open('app'), await open('other')];
  const stateful = await open('app', { maxConnections: 1 });
  await stateful.exec('CREATE TEMP TABLE t (a)');
  const latest = await open('app');
  assert.deepEqual(
    [production, old, other, stateful, latest].map(db => db.pool.idle),
    [1, 0, 1, 1, 1],
  );
  assert.deepEqual(await old.sql`SELECT 1 AS a`, [{ a: 1 }]);
  assert.deepEqual(await stateful.sql`SELECT a FROM t`, []);
  await using _lazy = createClient({ servers, database: 'app' });
  assert.equal(latest.pool.idle, 0);
});

test('the client accepts SQL fragments and number wrappers from another copy of the package', async t => {
  const db = await (await TestCluster.start(t, 1)).client('app');
  const copy = (file: string): Promise<unknown> => import(`../../src/client/${file}.js?copy`);
  const { sql } = (await copy('parsing/fragment')) as typeof fragments;
  const { real } = (await copy('real')) as typeof reals;
  assert.deepEqual(await db.sql`SELECT ${sql`typeof(${real(1)})`} AS type`, [{ type: 'real' }]);
});
