/** No application starts while the node of its machine is still waiting for its role or its data. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost, withNet, type Net } from '../../../src/base/host/index.ts';
import { Node } from '../../../src/node/index.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';
import { start } from './ways.ts';

const DEADLINE_MS = 60_000;
const WAITING = /waiting until this node has joined the cluster/;

test('a secondary process waits for the data of the node that another process runs', async t => {
  const [first, second] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const link = Promise.withResolvers<void>();
  const real = nodejsHost();
  const net: Net = {
    listen: (address, accept) => real.net.listen(address, accept),
    flush: () => real.net.flush(),
    connect: (address, timeoutMs) => link.promise.then(() => real.net.connect(address, timeoutMs)),
  };
  const leader = await Node.start({
    id: 1n,
    address: first,
    directory: temporaryDirectory(t),
    host: withNet(real, net),
  });
  t.after(() => leader.close());
  const variables = {
    DQLITE_ADDRESS: second,
    DQLITE_JOIN: `${first},${second}`,
    DQLITE_DIRECTORY: temporaryDirectory(t),
  };
  const primary = start(t, 'driver', variables);
  await until(() => leader.configuration.servers.length === 2, 'the second node is a member', DEADLINE_MS);

  const secondary = start(t, 'driver', variables);
  await Promise.all([primary, secondary].map(child => child.line(WAITING, DEADLINE_MS)));
  assert.equal(secondary.stdout, '');
  link.resolve();
  await Promise.all([primary, secondary].map(child => child.line(/^ready/, DEADLINE_MS)));
});
