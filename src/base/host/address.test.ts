import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isSameAddress, knownSpelling } from '../lib/address-text.ts';
import { isLoopback, listenHost, parseAddress, parseServerAddress, validateServerAddresses } from './address.ts';

test('trims whitespace around server addresses', () => {
  const written = [' a:9001', 'b:9001 ', '\tc', '@name', '[::1]:9001\r\n', '127.0.0.1', '0:9001'];
  const addresses = ['a:9001', 'b:9001', 'c', '@name', '[::1]:9001', '127.0.0.1', '0:9001'];
  assert.deepEqual(validateServerAddresses(written), addresses);
});

test('a bare number is a well-formed address but is rejected as a server to connect to', () => {
  for (const text of ['9001', '1', '0', '0x2329', '9001:9002', 'a b:9001']) {
    assert.throws(
      () => validateServerAddresses([text]),
      { code: 'CONFIGURATION', hint: /^use host:port, such as/ },
      text,
    );
    assert.throws(() => parseServerAddress(text), text);
  }
  assert.deepEqual(parseAddress('1'), { kind: 'tcp', host: '1', port: 8080 }, 'the name of an LXD without a cluster');
});

test('different spellings of the same address compare as equal', () => {
  const groups = [
    ['localhost:1', 'LocalHost:1', 'LOCALHOST:01'],
    ['[::1]:1', '[0:0:0:0:0:0:0:1]:1', '[::0001]:1'],
    ['127.0.0.1:8080', '127.0.0.1', '127.1'],
    ['[::ffff:127.0.0.1]:1', '[::FFFF:7f00:1]:1'],
    ['localhost:2'],
    ['@name'],
    ['@Name'],
  ];
  for (const group of groups)
    for (const a of group) {
      assert.ok(isLoopback(a), a);
      for (const b of groups.flat()) assert.equal(isSameAddress(a, b), group.includes(b), `${a} and ${b}`);
    }
  for (const address of ['127.example.com:1', 'localhost.example.com', '[::2]:1', '[::ffff:10.0.0.1]', '[fe80::1%1]'])
    assert.ok(!isLoopback(address), address);
  assert.equal(knownSpelling('DB:1', [undefined, { address: 'db:1' }]), 'db:1');
  assert.equal(knownSpelling('DB:1', [{ address: 'db:1' }, { address: 'DB:1' }]), 'DB:1');
});

test('only the IPv6 wildcard lets Node.js choose the address family to listen on', () => {
  assert.deepEqual(['::', '::1', '0.0.0.0'].map(listenHost), [undefined, '::1', '0.0.0.0']);
});
