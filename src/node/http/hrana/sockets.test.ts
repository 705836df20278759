import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { test } from 'node:test';
import { WebSocket } from 'ws';
import { UnreadResponses, type Engine } from '../../../core/engine/index.ts';
import { nodejsHost, silentLogger, type Net } from '../../../base/host/index.ts';
import { HttpMemoryBudget } from '../body.ts';
import { HranaSocketServer } from './sockets.ts';

test('an unsolicited pong is harmless while the leader is unresponsive', async t => {
  const { clock } = nodejsHost();
  const engine = { unread: new UnreadResponses(1000, clock, silentLogger) } as Engine;
  let connecting = (): void => {};
  const isConnecting = new Promise<void>(resolve => (connecting = resolve));
  const connect = (): Promise<never> => {
    connecting();
    return new Promise(() => {});
  };
  const sockets = new HranaSocketServer({
    engine,
    openSession: () => assert.fail('no SQL is sent'),
    clock,
    memory: new HttpMemoryBudget(clock),
    net: { connect } as unknown as Net,
    logInternalError: () => {},
  });
  const target = (): Promise<{ id: bigint; address: string }> => Promise.resolve({ id: 2n, address: 'leader' });
  const server = http.createServer().on('upgrade', (request, socket, head) => {
    sockets.upgrade(request, socket, head, { database: 'app', access: undefined, target });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}/app`;
  const options = { autoPong: true, maxPayload: 1000, perMessageDeflate: false, handshakeTimeout: 10_000 };
  const client = new WebSocket(url, [], { agent: new http.Agent(), ...options });
  await once(client, 'open');
  client.send('{"type":"hello"}', { binary: false });
  await isConnecting;
  client.pong(Buffer.from('x'));
  // The stopping node keeps reading until the client has responded to the close message.
  sockets.closeIdle();
  assert.equal((await once(client, 'close'))[0], 1012);
});
