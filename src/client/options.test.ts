import assert from 'node:assert/strict';
import { test } from 'node:test';
import { resolveSettings } from './options.ts';

test('trims server addresses, and rejects a bare port number unless a custom dial function is set', () => {
  const { servers } = resolveSettings({ servers: 'a:9001, b:9001'.split(','), database: 'x' }, true);
  assert.deepEqual(servers, ['a:9001', 'b:9001']);
  assert.throws(() => resolveSettings({ servers: ['a:9001', '9001'], database: 'x' }, true), {
    code: 'USAGE',
    message: 'servers: invalid server address "9001"',
    hint: /^use host:port/,
  });
  const dial = (): never => assert.fail('nothing is dialled here');
  assert.deepEqual(resolveSettings({ servers: ['1'], database: 'x', dial }, true).servers, ['1']);
});
