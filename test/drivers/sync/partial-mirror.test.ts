/** A secondary process whose databases are larger than its mirrors (design rules, "Partial mirrors"). */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { PAGE_SIZE } from '../../../src/core/pages/index.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { Child } from '../../support/child.ts';
import { serve } from '../../support/cluster/serve.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const ROWS = 400;
const FILL = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${ROWS})
  INSERT INTO account SELECT i, 100, randomblob(1000) FROM n`;
const TOTAL = 'SELECT sum(same(balance)) FROM account';

/** Moves money between accounts until it is killed. */
const writerOf = (address: string): string => `
  const { connect } = await import(${JSON.stringify(path.join(ROOT, 'dist/lib/client/index.js'))});
  const db = await connect({ servers: ['${address}'], database: 'busy.db' });
  for (let i = 1; ; i++) {
    const [from, to] = [1 + (i * 7) % ${ROWS}, 1 + (i * 7 + 200) % ${ROWS}];
    await db.exec('UPDATE account SET balance = balance + iif(id = ' + from + ', -1, 1) WHERE id IN (' + [from, to] + ')');
    if (i === 1) console.log('writing');
  }`;

test('a partial mirror limited to 16 pages works correctly', async t => {
  const [address, directory] = [`127.0.0.1:${await freePort()}`, temporaryDirectory(t)];
  const server = await serve(t, { address, directory });
  const open = (name: string): Database => {
    const engine = { cacheBytes: 16 * PAGE_SIZE };
    const db = new Database(path.join(directory, name), { address, directory, engine, timeout: 60_000 });
    db.function('same', (value: unknown) => value);
    return db.exec('CREATE TABLE account (id INTEGER PRIMARY KEY, balance, filler)');
  };
  const total = (db: Database): unknown => db.prepare(TOTAL).pluck().get();

  await t.test('user functions and transactions keep working as the database outgrows the mirror and shrinks', () => {
    const db = open('growing.db');
    const raise = db.transaction(() => db.exec('UPDATE account SET balance = same(balance) + 1'));
    for (let round = 0; round < 2; round++) {
      db.transaction(() => db.exec(FILL))();
      raise();
      assert.equal(total(db), 101 * ROWS);
      db.exec('DELETE FROM account; VACUUM');
      assert.equal(total(db), null);
    }
    assert.equal(db.pragma('integrity_check', { simple: true }), 'ok');
  });

  await t.test('a partial mirror never mixes pages of different versions while another process writes', async inner => {
    const db = open('busy.db').exec(FILL);
    const writer = new Child(inner, process.execPath, ['--input-type=module', '-e', writerOf(address)]);
    await writer.line(/writing/);
    const move = db.transaction((id: number) => {
      db.prepare('UPDATE account SET balance = same(balance) + iif(id = ?, 5, -5) WHERE id IN (?, 1)').run(id, id);
      return total(db);
    });
    for (let id = 2; id < 30; id++) {
      assert.equal(total(db), 100 * ROWS);
      assert.equal(move(id * 13), 100 * ROWS);
    }
  });

  await t.test('a transaction fails instead of hanging if the node is unresponsive, and the mirror recovers', () => {
    const db = open('frozen.db').exec(FILL);
    db.exec('BEGIN');
    server.child.signal('SIGSTOP');
    try {
      assert.throws(() => db.exec('UPDATE account SET balance = 0'), { code: 'SQLITE_ABORT_ROLLBACK' });
    } finally {
      server.child.signal('SIGCONT');
    }
    db.exec('ROLLBACK');
    assert.equal(total(db), 100 * ROWS);
  });
});
