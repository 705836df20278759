/** The leader search terminates even if servers report wrong leaders. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LeaderFinder, searchLeader } from '../../src/client/transport/leader.ts';
import { nodejsHost } from '../../src/base/host/node.ts';
import { rejects } from '../support/client/suite.ts';
import { FakeServer } from '../support/client/fake-server.ts';
import { until } from '../support/wait.ts';

test('leader discovery follows at most ten redirects', async () => {
  const { clock } = nodejsHost();
  const asked = new Set<string>();
  const search = searchLeader(clock, ['0'], address => {
    asked.add(address);
    return Promise.resolve({ leader: String(Number(address) + 1) });
  });
  await rejects(search, { code: 'NO_LEADER' });
  assert.deepEqual(
    [...asked],
    Array.from({ length: 11 }, (_, i) => String(i)),
  );
});

test('leader discovery queries at most 100 of the members that a server lists', async t => {
  const server = await FakeServer.start();
  t.after(() => server.stop());
  server.members = Array.from({ length: 1000 }, (_, i) => `127.0.0.1:${i + 1}`);
  const { clock, net, random, serversAt } = nodejsHost();
  const asked = new Set<string>();
  const counting: typeof net = {
    flush: () => net.flush(),
    listen: () => assert.fail('a client does not listen'),
    connect(address, timeoutMs) {
      asked.add(address);
      return address === server.address ? net.connect(address, timeoutMs) : Promise.reject(new Error('refused'));
    },
  };
  const finder = new LeaderFinder({ clock, random, serversAt, net: counting }, [server.address], 1000);
  const connection = await finder.connect();
  await until(() => server.requests.some(({ kind }) => kind === 'cluster'), 'members named');
  await connection.call({ kind: 'leader' });
  server.leader = '';
  finder.forget(connection);
  await rejects(finder.search(), { code: 'NO_LEADER' });
  assert.equal(asked.size, 101);
  connection.close();
});
