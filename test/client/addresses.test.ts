/**
 * Servers that clients reach at addresses that differ from the cluster's: published container ports, tunnels, and a standalone
 * LXD, whose address is "1".
 */

import assert from 'node:assert/strict';
import diagnostics from 'node:diagnostics_channel';
import { test } from 'node:test';
import { rejects } from '../support/client/suite.ts';
import { notLeader, type FakeServer } from '../support/client/fake-server.ts';
import { SimulatedServers } from '../support/client/simulated-servers.ts';

const PROMPT_MS = 50;

/** Servers whose cluster knows them as `n1.internal:9001` and so on. The first one leads. */
async function hidden(count: number): Promise<SimulatedServers> {
  const servers = await SimulatedServers.start(count);
  const names = servers.list.map((_, i) => `n${i + 1}.internal:9001`);
  for (const [i, server] of servers.list.entries()) {
    server.name = names[i]!;
    server.members = names;
  }
  servers.elect(names[0]!);
  return servers;
}

test('the client uses the leader even if the leader advertises a different address', async () => {
  const servers = await SimulatedServers.start(1);
  const [server] = servers.list as [FakeServer];
  server.name = server.leader = '1';
  server.members = ['1'];
  const db = await servers.run(servers.connect({ checkIntervalMs: 20 }));
  assert.equal(db.server, server.address);
  // Neither idle connection checks nor a slow statement make the client assume that it has lost the leader.
  server.react = ({ kind }) => (kind === 'execSql' ? 'silence' : 'default');
  await servers.run(rejects(db.exec('DELETE FROM t', [], { timeoutMs: 500 }), { code: 'TIMEOUT', committed: false }));
  await servers.scheduler.runFor(500);
  assert.deepEqual(await servers.run(db.sql`SELECT 1 AS x`.then()), [{ x: 1 }]);
  assert.equal(server.requests.filter(({ kind }) => kind === 'open').length, 1);
  await servers.run(db.close());
});

test('the client follows a leader change when each server is reached through a tunnel', async t => {
  const servers = await hidden(3);
  const [a, , c] = servers.list as [FakeServer, FakeServer, FakeServer];
  const failovers: unknown[] = [];
  const listener = (event: unknown): void => void failovers.push(event);
  diagnostics.subscribe('dqlite-node:client:failover', listener);
  t.after(() => diagnostics.unsubscribe('dqlite-node:client:failover', listener));
  const db = await servers.run(servers.connect());
  await servers.run(Promise.all([1, 2, 3].map(() => db.sql`SELECT 1 AS x`.then())));
  servers.elect(c.name);
  a.react = ({ kind }) => (kind.endsWith('Sql') ? notLeader : 'default');
  await servers.run(db.exec('INSERT INTO t VALUES (1)'));
  assert.deepEqual(c.statements(), ['INSERT INTO t VALUES (1)']);
  assert.deepEqual(failovers, [{ from: a.address, to: c.address }]);
  assert.deepEqual(await servers.run(db.cluster.leader()), { id: 1n, address: c.name });
  await servers.scheduler.runFor(PROMPT_MS);
  assert.equal(a.connections, 0);
  await servers.run(db.close());
});

test('the error for an unreachable leader names it and suggests a fix', async () => {
  const servers = await hidden(2);
  const [leader, follower] = servers.list as [FakeServer, FakeServer];
  const options = { servers: [follower.address], acquireTimeoutMs: 100 };
  const error = await servers.run(rejects(servers.connect(options), { code: 'NO_LEADER' }));
  assert.match(error.message, /^the leader, n1\.internal:9001, cannot be reached: /);
  assert.match(error.message, /s2:9001 redirects to n1\.internal:9001; n1\.internal:9001: cannot connect to .*refused/);
  assert.match(error.hint!, /add a reachable address .* published port or a tunnel/);
  const db = await servers.run(servers.connect({ ...options, servers: [follower.address, leader.address] }));
  assert.equal(db.server, leader.address);
  await servers.run(db.close());
});

test('a server elected during leader discovery is identified by its advertised address', async () => {
  const servers = await hidden(2);
  const [old, next] = servers.list as [FakeServer, FakeServer];
  old.react = () => 'hang up';
  next.react = ({ kind }) => {
    if (kind !== 'leader' || next.leader !== old.name) return 'default';
    const answer = { kind: 'server', id: 1n, address: old.name } as const;
    next.leader = next.name;
    return answer;
  };
  const db = await servers.run(servers.connect({ servers: [next.address], checkIntervalMs: 20 }));
  await servers.scheduler.runFor(200);
  assert.equal(next.requests.filter(({ kind }) => kind === 'open').length, 1);
  await servers.run(db.close());
});
