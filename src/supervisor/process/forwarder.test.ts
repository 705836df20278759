import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import net from 'node:net';
import { buffer } from 'node:stream/consumers';
import { test, type TestContext } from 'node:test';
import { freePort } from '../../../test/support/ports.ts';
import { within } from '../../../test/support/wait.ts';
import { silentLogger } from '../../base/host/index.ts';
import { connectTo, parseEndpoint, type Endpoint } from './endpoint.ts';
import { Forwarder } from './forwarder.ts';

const local = async (): Promise<Endpoint> => ({ host: '127.0.0.1', port: await freePort() });

async function forwarding(t: TestContext, holdMs = 60_000): Promise<{ forwarder: Forwarder; client: net.Socket }> {
  const [forwarder, listen] = [new Forwarder(holdMs, silentLogger), await local()];
  await forwarder.listen(listen);
  t.after(() => forwarder.close());
  const client = connectTo(listen);
  t.after(() => void client.destroy());
  await once(client, 'connect');
  return { forwarder, client };
}

function application(t: TestContext, endpoint: Endpoint, accepted: (socket: net.Socket) => void): void {
  const server = net.createServer({ allowHalfOpen: true }, socket => accepted(socket.on('error', () => {})));
  t.after(() => void server.close());
  server.listen({ ...endpoint });
}

test('holds a connection until the application accepts it, then forwards both directions until they close', async t => {
  const { forwarder, client } = await forwarding(t);
  const request = randomBytes(4_000_000);
  client.end(request);
  forwarder.setTarget({ machine: 'dead', endpoint: await local() });
  const endpoint = await local();
  forwarder.setTarget({ machine: 'next', endpoint });
  application(t, endpoint, socket => {
    const pieces: Buffer[] = [];
    socket.on('data', (piece: Buffer) => pieces.push(piece)).on('end', () => socket.end(Buffer.concat(pieces)));
  });
  assert.ok(request.equals(await within(buffer(client), 'the response')));
  await within(forwarder.drain(), 'the connection is released');
});

test('closes a connection that no application accepts in time', async t => {
  const { client } = await forwarding(t, 10);
  assert.equal((await within(buffer(client), 'the end')).length, 0);
});

test('the forwarder resets its connections to a machine that is down', async t => {
  const { forwarder, client } = await forwarding(t);
  const endpoint = await local();
  application(t, endpoint, socket =>
    socket
      .on('end', () => socket.destroy())
      .resume()
      .write('half a response'),
  );
  forwarder.setTarget({ machine: 'lost', endpoint });
  await within(once(client, 'data'), 'the response');
  forwarder.resetTunnelsTo('lost');
  await assert.rejects(within(once(client, 'end'), 'the reset'), { code: 'ECONNRESET' });
});

test('parses the addresses of forwarded ports', () => {
  const hosts = [':80', '80', 'app-1:80', '[::1]:80'].map(text => parseEndpoint(text)!.host);
  assert.deepEqual(hosts, [undefined, undefined, 'app-1', '::1']);
  for (const text of ['', 'app', 'app:', ':0', ':65536', 'http://app:80']) assert.equal(parseEndpoint(text), undefined);
});
