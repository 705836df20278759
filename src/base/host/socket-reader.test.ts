/** Both ways to read from a socket, with servers and accepted sockets. `net.test.ts` tests the connections. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { test } from 'node:test';
import { sharedBufferReader, streamReader, type SocketReader } from './socket-reader.ts';

const TIMEOUT_MS = 20_000;

const READERS: Readonly<Record<string, SocketReader>> = { 'one buffer': sharedBufferReader, streams: streamReader };

for (const [name, reader] of Object.entries(READERS)) {
  test(
    `${name}: a server tracks its connections and closes when the last one ends`,
    { timeout: TIMEOUT_MS },
    async () => {
      const server = net.createServer({ pauseOnConnect: true });
      const accepted: net.Socket[] = [];
      server.on('connection', (socket: net.Socket) => accepted.push(reader.accept(socket, {}, () => {})));
      const connections = (): Promise<number> =>
        new Promise((resolve, reject) =>
          server.getConnections((error, count) => (error === null ? resolve(count) : reject(error))),
        );
      await once(server.listen(0, '127.0.0.1').unref(), 'listening');
      const { port } = server.address() as net.AddressInfo;
      const clients: net.Socket[] = [];
      for (let count = 1; count <= 2; count++) {
        clients.push(net.connect(port, '127.0.0.1'));
        await once(server, 'connection');
        assert.equal(await connections(), count);
      }
      clients[0]!.destroy();
      await once(accepted[0]!, 'close');
      assert.equal(await connections(), 1);
      let isClosed = false;
      const closed = once(server.close(), 'close').then(() => (isClosed = true));
      await new Promise(setImmediate);
      assert.ok(!isClosed, 'a connection is left');
      clients[1]!.destroy();
      await closed;
    },
  );
}

test('a socket whose handle is not accessible is read as a stream', () => {
  let isResumed = false;
  const accepted = {
    resume(): unknown {
      isResumed = true;
      return this;
    },
  } as net.Socket;
  assert.equal(
    sharedBufferReader.accept(accepted, {}, () => {}),
    accepted,
  );
  assert.ok(isResumed);
});
