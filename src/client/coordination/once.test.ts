import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_ROW } from '../../base/lib/sqlite-codes.ts';
import type { OnceDatabase, OnceTransaction } from './database.ts';
import { once } from './once.ts';

test('once() claims its key without RETURNING on a server that rejects the clause', async () => {
  for (const isNewKey of [true, false]) {
    const db: OnceDatabase<OnceTransaction> = {
      transaction: work => work({ ...db, copyRowids: copy => copy() }),
      exec: async () => ({ rowsAffected: isNewKey ? 1 : 0 }),
      query: async sql => {
        if (!sql.includes('RETURNING')) return [['"stored"']];
        throw new DqliteError('SQLITE', 'rows yielded when none expected', { sqliteCode: SQLITE_ROW, sql });
      },
    };
    assert.equal(await once(db, nodejsHost(), 'key', async () => 'new'), isNewKey ? 'new' : 'stored');
  }
});
