import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readLeaseRequest } from './messages.ts';

const RENEWAL = {
  ...{ kind: 'renew', application: 'app', address: 'a:1', supervisor: 'f00d', state: 'standby' },
  ...{ listen: 'a:80', failure: 'exited with code 1', isEverywhere: false, released: 0, stays: false },
};

test('accepts a lease renewal and drops unknown fields', () => {
  assert.deepEqual(readLeaseRequest({ ...RENEWAL, later: 1 }), RENEWAL);
});

test('the error for an invalid lease request names the invalid field', () => {
  for (const request of [null, 7, [], { kind: 'constructor' }])
    assert.throws(() => readLeaseRequest(request), /"kind"/);
  for (const name of Object.keys(RENEWAL)) {
    for (const value of [null, '', 'a\0b', 'x'.repeat(501), 0.5, {}]) {
      assert.throws(() => readLeaseRequest({ ...RENEWAL, [name]: value }), new RegExp(`"${name}"`));
    }
  }
});
