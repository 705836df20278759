import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseAddress, parseServer, serverAddresses } from './address.ts';

test('addresses of servers lose the blanks around them', () => {
  const written = [' a:9001', 'b:9001 ', '\tc', '@name', '[::1]:9001\r\n', '127.0.0.1', '0:9001'];
  const addresses = ['a:9001', 'b:9001', 'c', '@name', '[::1]:9001', '127.0.0.1', '0:9001'];
  assert.deepEqual(serverAddresses(written), addresses);
});

test('a number has the form of an address, but is never one to connect to', () => {
  for (const text of ['9001', '1', '0', '0x2329', '9001:9002', 'a b:9001']) {
    assert.throws(() => serverAddresses([text]), { code: 'CONFIGURATION', hint: /^use host:port, such as/ }, text);
    assert.throws(() => parseServer(text), text);
  }
  assert.deepEqual(parseAddress('1'), { kind: 'tcp', host: '1', port: 8080 }, 'the name of an LXD without a cluster');
});
