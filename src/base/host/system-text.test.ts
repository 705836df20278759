import assert from 'node:assert/strict';
import { once } from 'node:events';
import net, { type LookupFunction } from 'node:net';
import { test } from 'node:test';
import { systemErrorText } from './system-text.ts';

test('reports the underlying error when connecting fails for every address of a host name', async () => {
  const server = net.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as net.AddressInfo;
  server.close();
  await once(server, 'close');
  const addresses = ['127.0.0.1', '127.0.0.2'].map(address => ({ address, family: 4 }));
  const lookup: LookupFunction = (_name, _options, found) => found(null, addresses);
  const socket = net.connect({ host: 'several.example', port, lookup, autoSelectFamily: true });
  const [error] = (await once(socket, 'error')) as [Error];
  assert.ok(error instanceof AggregateError, String(error));
  assert.equal(systemErrorText(error), 'connection refused (ECONNREFUSED)');
});
