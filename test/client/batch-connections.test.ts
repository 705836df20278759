/** A batch needs only a connection for writes. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { notLeader } from '../support/client/fake-server.ts';
import { SimulatedServers } from '../support/client/simulated-servers.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const ENDLESS = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT count(*) FROM c';

test('a batch with parameters does not wait behind slow reads', async t => {
  const node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
  t.after(() => node.close());
  const db = await node.connect('app.db');
  await db.exec('CREATE TABLE t (x)');
  const reports = new AbortController();
  const reads = Promise.allSettled(
    Array.from({ length: 16 }, () => db.query(ENDLESS, [], { signal: reports.signal }).result()),
  );
  try {
    await db.batch([sql`INSERT INTO t VALUES (${1})`, sql`INSERT INTO t VALUES (${2})`]);
  } finally {
    reports.abort();
    await reads;
  }
  assert.deepEqual(await db.query('SELECT x FROM t'), [{ x: 1 }, { x: 2 }]);
});

test('a batch that a failover moves to an old server runs its statements one by one', async () => {
  const servers = await SimulatedServers.start(2);
  const [modern, old] = [servers.list[0]!, servers.list[1]!];
  modern.react = (_, text) => {
    if (!text.includes('INSERT')) return 'default';
    servers.elect(old.address);
    return notLeader;
  };
  const isProbe = (text: string): boolean => text.includes('?') && !text.includes('INSERT');
  old.react = (_, text) => (isProbe(text) ? { kind: 'failure', code: 25, message: 'bind parameters' } : 'default');
  const db = await servers.run(servers.connect());
  await servers.run(db.batch([sql`INSERT INTO a VALUES (${1})`, sql`INSERT INTO b VALUES (${2})`]));
  const inserts = old.requests.map(request => request.sql).filter(text => text.includes('INSERT'));
  assert.deepEqual(inserts, ['INSERT INTO a VALUES (?)', 'INSERT INTO b VALUES (?)']);
  await servers.run(db.close());
});
