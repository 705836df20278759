/** The synchronous driver when databases are reopened, transactions are idle, and other processes are frozen. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { test } from 'node:test';
import { connect } from '../../../src/client/index.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { freePort, freePorts } from '../../support/ports.ts';
import { SyncClient } from '../../support/sync/client.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const CREATE = 'CREATE TABLE IF NOT EXISTS t (v)';

/** Accepts connections and stays silent, as a frozen process does. */
async function freeze(scope: Scope, address: string): Promise<void> {
  const server = net.createServer(socket => {
    socket.on('error', () => {});
    scope.after(() => void socket.destroy());
  });
  await once(server.listen(Number(address.split(':')[1]), '127.0.0.1'), 'listening');
  scope.after(() => void server.close());
}

test('a secondary process can close and reopen a database, and keeps the lock of an idle transaction', async t => {
  const options = {
    ...{ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) },
    engine: { transactionIdleTimeoutMs: 100 },
  };
  const primary = new SyncClient(t, options);
  await primary.run(CREATE);
  for (let round = 1; round <= 3; round++) {
    const db = new Database('app.db', options);
    db.function('twice', (value: number) => 2 * value);
    await primary.run('INSERT INTO t VALUES (?)', round);
    db.pragma(`busy_timeout = ${5000 + round}`);
    db.prepare('UPDATE t SET v = -v WHERE v = ?').run(round);
    assert.equal(db.prepare('SELECT twice(min(v)) FROM t').pluck().get(), -2 * round);
    assert.equal(db.serialize().length, 8192);
    db.close();
  }
  const db = new Database('app.db', options).exec('BEGIN; DELETE FROM t');
  const other = await connect({ servers: [options.address], database: 'other.db' });
  // The leader checks the idle transactions of all databases at the same time.
  const ordinary = await other.reserve();
  await ordinary.exec('BEGIN IMMEDIATE');
  await other.exec('CREATE TABLE t (v)');
  await ordinary.release();
  await other.close();
  db.exec('COMMIT').close();
  assert.deepEqual(await primary.run('SELECT count(*) FROM t'), [[0]]);
});

test('a member starts even if another address in its join list is unresponsive', async t => {
  const port = await freePorts(2);
  const [address, frozen] = [`127.0.0.1:${port}`, `127.0.0.1:${port + 1}`];
  const options = { address, directory: temporaryDirectory(t) };
  const first = new SyncClient(t, options);
  await first.run(CREATE);
  first.child.input('');
  await first.child.end();
  await freeze(t, frozen);
  await new SyncClient(t, { ...options, join: [frozen, address] }).run(CREATE);
});

test('the first startup reports that it is waiting while the bootstrap node is unresponsive', async t => {
  const port = await freePorts(2);
  const [address, frozen] = [`127.0.0.1:${port}`, `127.0.0.1:${port + 1}`];
  await freeze(t, frozen);
  const { child } = new SyncClient(t, { address, directory: temporaryDirectory(t), join: [frozen, address] });
  await until(
    () => child.stderr.includes(`for the other nodes: some of ${frozen}, ${address} are not responding`),
    'the notice',
  );
});
