/** Separate clusters do not interfere with each other, and old clusters get an identity that distinguishes them. */

import assert from 'node:assert/strict';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { DqliteError } from '../../../src/client/index.ts';
import { silentLogger } from '../../../src/base/host/types.ts';
import { Node } from '../../../src/node/index.ts';
import { Connection, requests } from '../../support/client/connection.ts';
import { ServedCluster, TestCluster, type AnyCluster } from '../../support/cluster/cluster.ts';
import { freePort } from '../../support/ports.ts';
import { serve } from '../../support/cluster/serve.ts';
import { SHORT_ELECTION_ARGS } from '../../support/cluster/timing.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';
import { gateTestIf } from '../../support/gate.ts';

const DEADLINE_MS = 30_000;

/** As if version 0.1.0 had bootstrapped the cluster. */
function forget({ directory }: { readonly directory: string }): void {
  rmSync(path.join(directory, 'dqlite-node-id'));
}

/** Retries the write until it succeeds, because there may be elections. */
async function write(cluster: AnyCluster, table: string): Promise<void> {
  const db = await cluster.client('x.db');
  const statements = [
    `CREATE TABLE IF NOT EXISTS ${table} (x)`,
    ...Array<string>(10).fill(`INSERT INTO ${table} VALUES (1)`),
  ];
  for (let sql = statements.shift(); sql !== undefined; sql = statements.shift()) {
    try {
      await db.exec(sql);
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'LEADERSHIP_LOST') throw error;
      statements.unshift(sql);
    }
  }
  await db.close();
}

async function tables(cluster: AnyCluster): Promise<unknown> {
  const db = await cluster.client('x.db');
  const rows = await db.sql`SELECT name FROM sqlite_schema ORDER BY name`;
  await db.close();
  return rows;
}

for (const isOld of [false, true]) {
  const which = isOld ? ', which has no identity' : '';
  const variantTest = gateTestIf(!isOld);
  variantTest(
    `two clusters stay separate when a member reuses the address of the other's dead member${which}`,
    async t => {
      const [first, second] = await Promise.all([
        ServedCluster.start(t, 2, SHORT_ELECTION_ARGS),
        ServedCluster.start(t, 3, SHORT_ELECTION_ARGS),
      ]);
      await Promise.all([write(first, 'first'), write(second, 'second')]);
      // The second cluster is down for a while, and one of its machines permanently.
      for (const { server } of second.members) await server.kill();
      const dead = second.members.pop()!;
      const heir = await first.join(dead.address);
      await write(first, 'first');
      for (const member of second.members) {
        if (isOld) forget(member);
        await second.restart(member);
      }
      await write(second, 'second');
      // The node restarts without a known leader, and is needed for a quorum.
      for (const { server } of first.members) await server.kill();
      await first.restart(heir);
      await write(second, 'second');
      await first.restart(first.members[0]!);
      await write(first, 'first');
      await first.restart(first.members[1]!);
      await first.same('x.db');
      assert.deepEqual([await tables(first), await tables(second)], [[{ name: 'first' }], [{ name: 'second' }]]);
    },
  );
}

test("a new member ignores another cluster's leader that keeps contacting its reused address", async t => {
  const [first, second] = await Promise.all([
    ServedCluster.start(t, 2, SHORT_ELECTION_ARGS),
    ServedCluster.start(t, 3, SHORT_ELECTION_ARGS),
  ]);
  await Promise.all([write(first, 'first'), write(second, 'second')]);
  const dead = second.members.pop()!;
  await dead.server.kill();
  const directory = temporaryDirectory(t);
  const join = [...SHORT_ELECTION_ARGS, '--join', first.servers.join(',')];
  await serve(t, { id: 3n, address: dead.address, directory, args: join });
  const isVoter = async (): Promise<boolean> => (await first.roles())['3'] === 'voter';
  await until(isVoter, 'the new member is a voter', DEADLINE_MS);
  await write(first, 'first');
  await first.same('x.db', [...first.members, dead]);
  await write(second, 'second');
  assert.deepEqual([await tables(first), await tables(second)], [[{ name: 'first' }], [{ name: 'second' }]]);
});

test('a cluster without an identity gets one, even across leader changes', async t => {
  const cluster = await TestCluster.start(t, 3);
  await write(cluster, 't');
  const ids = (): (string | undefined)[] => cluster.running.map(({ node }) => node.clusterId);
  const isOne = (): boolean => ids()[0] !== undefined && ids().every(id => id === ids()[0]);
  await until(isOne, 'all members know the identity', DEADLINE_MS);
  const [before] = ids();
  for (const member of cluster.members) await member.stop();
  for (const member of cluster.members) forget(member);
  for (const member of cluster.members) await member.start();
  for (let i = 0; i < 3; i++) await (await cluster.leader()).node.handover();
  await until(isOne, 'all members know the new identity', DEADLINE_MS);
  const [after] = ids();
  assert.match(after!, /^[0-9a-f]{32}$/);
  assert.notEqual(after, before);
  // A member that has lost the identity and a new member both learn it from their leader.
  const member = await cluster.follower();
  await member.stop();
  forget(member);
  await member.start();
  await cluster.join('voter');
  await until(isOne, 'all members know the identity again', DEADLINE_MS);
  assert.equal(ids()[0], after);
  for (const { directory, id, address } of cluster.members) {
    const file = path.join(directory, 'dqlite-node-id');
    // `forget` has removed it, and the node writes it after it has learned the identity.
    const noted = (): string[] => (existsSync(file) ? readFileSync(file, 'utf8').split('\n') : []);
    await until(() => noted().includes(`cluster ${after}`), 'the identity is on the disk');
    assert.equal(noted()[0], `${id} ${address}`);
  }
  await write(cluster, 't');
});

test("a peer from another cluster, or with this node's ID, is disconnected and logged once", async t => {
  const cluster = await TestCluster.start(t, 1);
  const { address, warnings, id, node } = cluster.members[0]!;
  const connect = async (peer: bigint, identity?: string): Promise<Connection> => {
    const connection = await Connection.connect(address);
    connection.send(requests.connect({ id: peer, address: `peer-${peer}:1` }, identity));
    return connection;
  };
  for (let i = 0; i < 3; i++) {
    await (await connect(7n, '00'.repeat(16))).closed();
    await (await connect(id, node.clusterId)).closed();
  }
  assert.equal(warnings.filter(warning => /peer-7:1 it belongs to cluster 0+,/.test(warning)).length, 1);
  assert.equal(warnings.filter(warning => /peer-1:1 it has the same id as this node/.test(warning)).length, 1);
  const kin = await connect(8n, node.clusterId);
  const stranger = await connect(9n);
  await write(cluster, 't');
  assert.deepEqual([kin.isOver, stranger.isOver], [false, false]);
  for (const connection of [kin, stranger]) connection.close();
});

test("a node that bootstrapped a second cluster by mistake reports the mistake when given the first cluster's addresses", async t => {
  const [real, lost] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const first = await Node.start({ address: real, directory: temporaryDirectory(t) });
  t.after(() => first.close());
  const options = { address: lost, directory: temporaryDirectory(t) };
  await (await Node.start(options)).close();
  const errors: string[] = [];
  const error = (fields: object, message: string): void => void errors.push(`${message} ${JSON.stringify(fields)}`);
  const second = await Node.start({ ...options, join: [real, lost], logger: { ...silentLogger, error } });
  t.after(() => second.close());
  await until(() => errors.length > 0, 'the error', DEADLINE_MS);
  assert.match(errors[0]!, /bootstrapped by mistake.* start them with the option join/);
  assert.ok(errors[0]!.includes(`"servers":"${real}"`), errors[0]);
  assert.deepEqual(first.configuration.servers.length, 1, 'it did not join with the data of another cluster');
});

test('a restarted node waits an election timeout before it records on disk that no leader lease depends on it', async t => {
  const directory = temporaryDirectory(t);
  const noted = (): boolean => /^leases none$/m.test(readFileSync(path.join(directory, 'dqlite-node-id'), 'utf8'));
  const node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory, latencyMs: 20, thread: false });
  t.after(() => node.close());
  assert.equal(noted(), false, 'a leader may still have a lease from the last run');
  await until(noted, 'the node notes that it is in no lease');
  await node.close();
  assert.equal(noted(), true, 'the next run may vote at once');
  const leased = await Node.start({ address: node.address, directory, leases: true, thread: false });
  t.after(() => leased.close());
  assert.equal(noted(), false, 'a leader may get a lease from this run');
});

test('a node keeps its id and its stored address when the address is spelled differently', async t => {
  const [directory, port] = [temporaryDirectory(t), await freePort()];
  const options = { directory, bind: `127.0.0.1:${port}`, thread: false };
  const first = await Node.start({ ...options, address: `localhost:${port}` });
  await first.close();
  const second = await Node.start({ ...options, address: `LocalHost:${port}` });
  await second.close();
  assert.deepEqual([second.id, second.address], [first.id, first.address]);
});
