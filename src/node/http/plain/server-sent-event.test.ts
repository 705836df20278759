import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DiffTable } from '../../../core/feed/index.ts';
import { encodeEvent, expandChunks } from './server-sent-event.ts';

test('large values are encoded in bounded slices that concatenate to the same JSON as unsliced encoding', () => {
  const table = { name: 't', columns: [{ name: 'text' }, { name: 'blob' }] } as unknown as DiffTable;
  const text = `"${'😀'.repeat(500_000)}\n`;
  const blob = Buffer.alloc(1_000_001, 'abcdefg');
  const changes = [{ kind: 'insert' as const, key: [1n], before: undefined, after: [text, blob] }];
  const flags = { position: '-1', reset: false, partial: false, merged: false, schema: [] };
  const slices = [
    ...expandChunks(encodeEvent({ ...flags, tables: [{ before: table, after: table, changes }] }).pieces),
  ];
  assert.ok(slices.every(({ length }) => length < 500_000));
  assert.deepEqual(JSON.parse(Buffer.concat(slices).toString().slice('id: -1\ndata: '.length)), {
    ...flags,
    changes: [
      {
        table: 't',
        kind: 'insert',
        key: [1],
        before: null,
        after: { text, blob: { base64: blob.toString('base64') } },
      },
    ],
  });
});
