import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseBody } from './body.ts';

test('rejects a body with millions of objects before parsing it, without counting the content of strings', () => {
  const many = '{},'.repeat(4_000_000);
  assert.throws(() => parseBody(Buffer.from(`{"requests":[${many}{}]}`)), { code: 'LIMIT' });
  const sql = `"${many}\\`;
  assert.deepEqual(parseBody(Buffer.from(JSON.stringify({ sql }))).fields, { sql });
});
