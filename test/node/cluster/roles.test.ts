/** The leader assigns roles automatically, with real processes. `src/client/cluster/roles.test.ts` covers all cases. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request } from 'node:http';
import { test } from 'node:test';
import { administer, connect, type Server } from '../../../src/client/index.ts';
import { Node } from '../../../src/node/index.ts';
import { NumberedWrites } from '../../support/cluster/cluster.ts';
import { JoiningCluster } from '../../support/cluster/joining.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { SHORT_ELECTION_ARGS } from '../../support/cluster/timing.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

const WAIT_MS = 30_000;

/** Three members are voters, and the other one has all data. */
function isWhole(members: readonly Server[]): boolean {
  const roles = members.map(({ role }) => role).toSorted();
  return roles.join() === 'standby,voter,voter,voter';
}

test('a standby replaces a killed voter, which returns as a standby', async t => {
  const cluster = await JoiningCluster.start(t, 4, { args: ['--replace-after-seconds', '1', ...SHORT_ELECTION_ARGS] });
  const { nodes, addresses } = cluster;
  assert.equal((await dqliteNode(t, 'bootstrap', '-s', addresses[0]!)).code, 0);
  const members = await cluster.members(isWhole, 'three voters and a standby');
  const db = await connect({ servers: addresses, database: 'x.db', acquireTimeoutMs: WAIT_MS });
  t.after(() => db.close({ timeoutMs: 100 }));
  const writes = await NumberedWrites.start(db, 2);
  const leader = await cluster.leader();
  const { address } = members.find(member => member.role === 'voter' && member.address !== leader.address)!;
  const killed = nodes.find(node => node.address === address)!;
  await killed.kill();
  const roleOfKilled = (servers: readonly Server[]): string | undefined =>
    servers.find(server => server.address === address)?.role;
  await cluster.members(
    servers => servers.filter(({ role }) => role === 'voter').length === 3 && roleOfKilled(servers) === 'spare',
    'it is replaced',
  );
  await writes.more(20);
  await killed.start();
  await cluster.members(isWhole, 'three voters and a standby again');
  await writes.stop();
  await writes.verify();
  const said = nodes.map(({ child }) => child.stderr).join('');
  assert.match(said, /msg="a member has another role" member=\S+ role=voter reason="a voter is offline"/);
});

test('a stopping leader transfers leadership to another voter and its voter role to the standby', async t => {
  const cluster = await JoiningCluster.start(t, 4);
  const { addresses } = cluster;
  assert.equal((await dqliteNode(t, 'bootstrap', '-s', addresses[0]!)).code, 0);
  await cluster.members(isWhole, 'three voters and a standby');
  const leader = await cluster.leader();
  await leader.stop();
  const isStandby = ({ address, role }: Server): boolean => address === leader.address && role === 'standby';
  await cluster.members(members => isWhole(members) && members.some(isStandby), 'the others vote');
});

test('the only voter keeps its vote if the standby is finishing an HTTP request before it stops', async t => {
  const join = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const start = async (address: string): Promise<Node> => {
    const node = await Node.start({
      address,
      join,
      directory: temporaryDirectory(t),
      http: { address: '127.0.0.1:0' },
      thread: false,
    });
    t.after(() => node.close());
    return node;
  };
  const nodes = [await start(join[0]!), await start(join[1]!)];
  await administer({ servers: join }).bootstrap();
  const withRole = (role: string): Node | undefined => nodes.find(node => node.role === role);
  await until(() => withRole('standby') !== undefined, 'one node is a standby', WAIT_MS);
  const [voter, standby] = [withRole('voter')!, withRole('standby')!];
  const headers = { expect: '100-continue', 'content-type': 'application/json', 'content-length': 2 };
  const pending = request(`http://${standby.httpAddress}/x.db/query`, { method: 'POST', headers });
  pending.on('error', () => {}).flushHeaders();
  await once(pending, 'continue');
  const stopped = standby.close();
  await voter.close();
  pending.destroy();
  await stopped;
  assert.deepEqual([voter.role, standby.role], ['voter', 'standby']);
});
