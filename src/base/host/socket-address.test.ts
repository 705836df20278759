import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connectHint } from './socket-address.ts';

test('a connection error explains that an address without a port means port 8080', () => {
  const refused = Object.assign(new Error('refused'), { code: 'ECONNREFUSED' });
  for (const address of ['db.example', '127.0.0.1', '[::1]']) {
    assert.equal(connectHint(address, refused), `${address} has no port and defaults to port 8080: use host:port`);
  }
  for (const address of ['db.example:9001', '127.0.0.1:8080', '[::1]:8080', '@node']) {
    assert.equal(connectHint(address, refused), undefined, address);
  }
  const unknown = Object.assign(new Error('getaddrinfo'), { code: 'ENOTFOUND' });
  assert.match(connectHint('db.exmaple:9001', unknown)!, /correct the host name/);
  assert.match(
    connectHint('_dqlite._tcp.db.exmaple', unknown)!,
    /^the SRV record was not found in DNS/,
    'it needs no port',
  );
});
