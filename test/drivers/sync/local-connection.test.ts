/** Reads in the application's thread, while concurrent commits invalidate them. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { mailboxSender, type MessagePort } from '../../../src/base/host/mailbox.ts';
import { LocalConnection, INVALIDATED } from '../../../src/drivers/sync/replicated/local-connection.ts';
import { LocalStatementCache } from '../../../src/core/engine/local.ts';
import type { LocalStatement } from '../../../src/drivers/sync/replicated/local-statements.ts';
import type { WasmInstance } from '../../../src/core/sqlite/index.ts';
import { EngineWorld } from '../../support/engine/engine-world.ts';

const TOUCH = {
  ...{ name: 'touch', argumentCount: 1, isDeterministic: false, isDirectOnly: false, bigints: false },
  errorPrefix: '',
};

/** Returns how many statements a connection has. */
function statementsOf({ exports }: WasmInstance, db: number): number {
  const { sqlite3_next_stmt: next } = exports as unknown as Record<string, (db: number, before: number) => number>;
  let count = 0;
  for (let statement = next!(db, 0); statement !== 0; statement = next!(db, statement)) count++;
  return count;
}

test('a local read that concurrent commits invalidate leaks no prepared statement', async t => {
  const world = await EngineWorld.create();
  t.after(() => world.close());
  const client = world.connect('x');
  world.exec(client, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)');
  const share = (port: object): void => {
    const readers = world.engine.inProcessReaders('x');
    const end = mailboxSender(port as MessagePort, () => readers.remove(end));
    readers.add(end);
  };
  const reads = new LocalConnection(share);
  t.after(() => reads.close());
  const counts: number[] = [];
  const set = t.mock.method(LocalStatementCache.prototype, 'set');
  const touch = (value: unknown): unknown => {
    world.exec(client, 'UPDATE t SET a = a + 1');
    const { connection } = set.mock.calls.at(-1)!.arguments[1] as LocalStatement;
    counts.push(statementsOf(connection.sqlite.instance, connection.pointer));
    return value;
  };
  reads.define({ ...TOUCH, call: touch });
  for (let i = 0; i < 5; i++) {
    assert.equal(reads.rows('SELECT touch(a) FROM t', [], false, Infinity), INVALIDATED);
  }
  assert.deepEqual(counts, Array(10).fill(counts[0]));
});
