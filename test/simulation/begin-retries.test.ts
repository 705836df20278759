/** `retries` covers a wait for the write lock that times out at BEGIN, after 5 s. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Kysely, sql } from 'kysely';
import type { Client, TransactionOptions } from '../../src/client/index.ts';
import { DqliteDialect, transaction } from '../../src/drivers/kysely/index.ts';
import { LockWorld } from './lock-world.ts';

const INSERT = 'INSERT INTO t VALUES (1)';

const WAYS: Record<string, (db: Client, options: TransactionOptions) => Promise<unknown>> = {
  client: (db, options) => db.transaction(tx => tx.exec(INSERT), options),
  Kysely: (db, options) =>
    transaction(new Kysely({ dialect: new DqliteDialect(db) }), tx => sql.raw(INSERT).execute(tx), options),
};

for (const [name, write] of Object.entries(WAYS)) {
  test(`each retry waits for the lock once more (${name})`, () =>
    LockWorld.run(async (world, operator) => {
      await using db = await world.client({});
      for (const [lockMs, retries, expected] of [
        [8000, 0, ['SQLITE_BUSY']],
        [8000, 1, []],
        [13_000, 1, ['SQLITE_BUSY']],
        [13_000, 2, []],
      ] as const) {
        const errors = await world.behindLock(operator, lockMs, () => [write(db, { mode: 'immediate', retries })]);
        assert.deepEqual(
          errors.map(error => error.sqliteName),
          expected,
          `${lockMs} ms, ${retries} retries`,
        );
        assert.equal((await db.query('DELETE FROM t RETURNING x')).length, 1 - expected.length);
      }
    }));
}

test('timeoutMs ends the retries of BEGIN', () =>
  LockWorld.run(async (world, operator) => {
    await using db = await world.client({});
    const options = { mode: 'immediate', retries: 10, timeoutMs: 7000 } as const;
    const errors = await world.behindLock(operator, 13_000, () => [db.transaction(tx => tx.exec(INSERT), options)]);
    assert.deepEqual(
      errors.map(error => error.code),
      ['TIMEOUT'],
    );
  }));
