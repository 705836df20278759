/** The application behind `run` sees only local clients as loopback. The addresses exist in a network namespace without a way out. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import net from 'node:net';
import { text } from 'node:stream/consumers';
import { test, type TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { silentLogger, type Logger } from '../../src/base/host/index.ts';
import { connectTo } from '../../src/supervisor/process/endpoint.ts';
import { Forwarder } from '../../src/supervisor/process/forwarder.ts';
import { namespacesMissing, unshareArguments } from '../chaos/namespaces.ts';
import { Child } from '../support/child.ts';
import { until, within } from '../support/wait.ts';

const [IPV4, OTHER_IPV4, IPV6] = ['192.0.2.1', '192.0.2.2', '2001:db8::1'];

const ip = (command: string): unknown => execFileSync('ip', command.split(' '));

/** Connects to a forwarder at `dialed`. The application listens on `host`, and responds with the address that it sees. */
async function connect(
  t: TestContext,
  dialed: string,
  to: string | undefined,
  host: string,
  logger: Logger = silentLogger,
): Promise<net.Socket> {
  const application = net.createServer(socket => socket.on('error', () => {}).end(socket.remoteAddress!));
  t.after(() => void application.close());
  await once(application.listen(0, host), 'listening');
  const forwarder = new Forwarder(60_000, logger);
  t.after(() => forwarder.close());
  const port = Number((await forwarder.listen({ host: undefined, port: 0 })).split(':').at(-1));
  const endpoint = { host: to, port: (application.address() as net.AddressInfo).port };
  forwarder.setTarget({ machine: 'local', endpoint });
  const client = connectTo({ host: dialed, port }, { localAddress: dialed });
  t.after(() => void client.destroy());
  return client;
}

/** The forwarder closes first here, so its ports stay in TIME_WAIT. */
async function outlastEphemeralPorts(t: TestContext): Promise<void> {
  writeFileSync('/proc/sys/net/ipv4/ip_local_port_range', '40000 40019');
  const application = net.createServer({ allowHalfOpen: true }, socket =>
    socket.on('end', () => socket.end(socket.remoteAddress!)).resume(),
  );
  t.after(() => void application.close());
  await once(application.listen(3000, '127.0.0.1'), 'listening');
  const forwarder = new Forwarder(5000, silentLogger);
  t.after(() => forwarder.close());
  const listen = { host: IPV4, port: 8080 };
  await forwarder.listen(listen);
  forwarder.setTarget({ machine: 'local', endpoint: { host: '127.0.0.1', port: 3000 } });
  for (let i = 0; i < 60; i++) {
    const client = connectTo(listen, { localAddress: OTHER_IPV4, localPort: 20_000 + i });
    assert.equal(await within(text(client.end()), `response ${i}`), IPV4);
  }
}

async function scenario(t: TestContext): Promise<void> {
  const seenAs = async (dialed: string, to: string | undefined, host: string): Promise<string> =>
    within(text(await connect(t, dialed, to, host)), `the response from ${host}`);
  ip('link set lo up');
  for (const address of [IPV4, OTHER_IPV4]) ip(`address add ${address}/32 dev lo`);
  assert.equal(await seenAs('127.0.0.1', '127.0.0.1', '127.0.0.1'), '127.0.0.1');
  for (const to of ['127.0.0.1', 'localhost', '0.0.0.0', undefined])
    assert.equal(await seenAs(OTHER_IPV4, to, '127.0.0.1'), OTHER_IPV4, to);
  assert.equal(await seenAs(OTHER_IPV4, IPV4, IPV4), IPV4, 'another target needs no source address');
  if (!String(ip('address show lo')).includes('inet6')) return;

  const warnings: object[] = [];
  const held = await connect(t, IPV4, '::1', '::1', { ...silentLogger, warn: fields => void warnings.push(fields) });
  await until(() => warnings.length > 0, 'the missing IPv6 address is logged');
  assert.match(JSON.stringify(warnings), /no address from which to reach ::1/);
  ip(`address add ${IPV6}/128 dev lo nodad`);
  assert.equal(await within(text(held), 'the held response'), IPV6);
  assert.equal(await seenAs(IPV6, '::1', '::1'), IPV6);
  assert.equal(await seenAs(IPV6, undefined, '127.0.0.1'), IPV4);
  assert.equal(await seenAs('::1', '127.0.0.1', '127.0.0.1'), '127.0.0.1');
}

if (process.argv[2] === 'inside') {
  test('scenario', scenario);
  test('short connections do not use up the ephemeral ports', outlastEphemeralPorts);
} else {
  test(
    'a remote client never appears as loopback, in either address family',
    { skip: namespacesMissing() },
    async t => {
      const args = [...unshareArguments(), process.execPath, fileURLToPath(import.meta.url), 'inside'];
      const child = new Child(t, 'unshare', args, { env: { ...process.env, NODE_TEST_CONTEXT: undefined } });
      assert.equal((await child.end(180_000)).code, 0, child.stdout + child.stderr);
    },
  );
}
