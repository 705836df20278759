import assert from 'node:assert/strict';
import net from 'node:net';
import { test } from 'node:test';
import { accepts } from './acceptance.ts';

/** Generous enough for a busy machine. */
const LONG_MS = 30_000;

test('the TCP probe succeeds if a process listens without responding, and fails if nothing listens', async t => {
  const accepted: net.Socket[] = [];
  const server = net.createServer(socket => accepted.push(socket.on('error', () => {})));
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
  t.after(() => server.close());
  const address = `127.0.0.1:${(server.address() as net.AddressInfo).port}`;
  assert.equal(await accepts(address, LONG_MS), true);
  for (const socket of accepted) socket.destroy();
  await new Promise(resolve => server.close(resolve));
  assert.equal(await accepts(address, LONG_MS), false);
});

test('the TCP probe is inconclusive if the host name cannot be resolved', async () => {
  assert.equal(await accepts('there-is-no-such-host.invalid:9001', LONG_MS), true);
});
