import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parsed } from './body.ts';

test('a body with millions of objects is refused before it is parsed; texts may have any content', () => {
  const many = '{},'.repeat(4_000_000);
  assert.throws(() => parsed(Buffer.from(`{"requests":[${many}{}]}`)), { code: 'LIMIT' });
  const sql = `"${many}\\`;
  assert.deepEqual(parsed(Buffer.from(JSON.stringify({ sql }))).fields, { sql });
});
