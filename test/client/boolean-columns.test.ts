/** Only 0 and 1 in a BOOLEAN column become booleans, so that saving a row again does not change it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createTestDatabase } from '../../src/node/testing/index.ts';

test('other integers in a BOOLEAN column follow the integers option', async t => {
  const db = await createTestDatabase(t);
  await db.exec('CREATE TABLE t (flag BOOLEAN); INSERT INTO t VALUES (0), (1), (2), (-1), (4294967296), (4294967297)');
  const flags = async (integers?: 'bigint' | 'string'): Promise<unknown[]> =>
    (await db.query('SELECT flag FROM t', [], { rows: 'array', integers })).flat();
  const others = [2, -1, 2 ** 32, 2 ** 32 + 1];
  assert.deepEqual(await flags(), [false, true, ...others]);
  assert.deepEqual(await flags('string'), [false, true, ...others.map(String)]);
  await db.exec('INSERT INTO t VALUES (?)', [2n ** 60n]);
  assert.deepEqual(await flags('bigint'), [false, true, ...others.map(BigInt), 2n ** 60n]);
  await assert.rejects(flags(), RangeError);
});
