/** Nodes that lose their data rejoin with their original command, and no acknowledged row is lost. */

import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { administer, connect, type Client } from '../../../src/client/index.ts';
import { clusterStatus } from '../../../src/client/cluster/index.ts';
import { nodejsHost } from '../../../src/base/host/node.ts';
import { NumberedWrites } from '../../support/cluster/cluster.ts';
import { Child } from '../../support/child.ts';
import { JoiningCluster } from '../../support/cluster/joining.ts';
import { MAIN } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { dqliteNode, serve, serveAndFail, type ServedNode, type ServeOptions } from '../../support/cluster/serve.ts';
import { SHORT_ELECTION_ARGS } from '../../support/cluster/timing.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';
import { repetitions } from '../../support/gate.ts';

const WAIT_MS = 30_000;
/** How often a node loses its disk: `WIPES=50 npm test -- cluster/join` for a longer run. */
const WIPES = Number(process.env['WIPES'] ?? repetitions(3, { gate: 1 }));

async function clientOf(t: TestContext, { addresses }: JoiningCluster): Promise<Client> {
  const client = await connect({ servers: addresses, database: 'x.db', acquireTimeoutMs: WAIT_MS });
  t.after(() => client.close({ timeoutMs: 100 }));
  return client;
}

test('three nodes with the same join list bootstrap once, and each recovers from disk loss under load', async t => {
  const cluster = await JoiningCluster.start(t, 3, { args: SHORT_ELECTION_ARGS });
  const late = cluster.nodes[2]!;
  await late.stop();
  const asked = cluster.addresses.slice(0, 2).map(address => dqliteNode(t, 'bootstrap', '-s', address));
  await late.start();
  const answers = await Promise.all(asked);
  assert.deepEqual(
    answers.map(({ code, stderr }) => [code, stderr.replaceAll(/^waiting, .*\n/gm, '')]),
    [
      [0, ''],
      [0, ''],
    ],
  );
  const founded = answers.filter(({ stdout }) =>
    / bootstrapped a new cluster; the other nodes .* are joining it/.test(stdout),
  );
  assert.equal(founded.length, 1, 'requests at the same time found one cluster');
  assert.equal(answers.filter(({ stdout }) => stdout.includes('nothing was changed')).length, 1);
  await cluster.voters(3);

  const writes = await NumberedWrites.start(await clientOf(t, cluster), 4);
  const timesMs: number[] = [];
  for (let wipe = 0; wipe < WIPES; wipe++) {
    const node = cluster.nodes[wipe % 3]!;
    await writes.more(50);
    await node.wipe();
    const startMs = performance.now();
    await node.start();
    await cluster.joined(node);
    await cluster.voters(3);
    timesMs.push(Math.round(performance.now() - startMs));
    const { stderr } = node.child;
    const [, id] = /asking to become a member" id=(\d+)/.exec(stderr)!;
    const changes = stderr.split('\n').filter(line => line.includes('configuration changed'));
    assert.ok(changes.length > 0 && changes.every(line => line.includes(id!)), `no history in the log:\n${stderr}`);
  }
  await writes.more(50);
  await writes.stop();
  await writes.verify();
  t.diagnostic(
    `${writes.acknowledged} rows acknowledged, none lost; ms until there were three voters: ${timesMs.join(' ')}`,
  );
});

test('a voter that has lost its disk does not help elect a leader that is missing acknowledged entries', async t => {
  // With a new id it could not vote anyway.
  const cluster = await JoiningCluster.found(t, 3, { hasIds: true, args: SHORT_ELECTION_ARGS });
  const leader = await cluster.leader();
  const [second, third] = cluster.nodes.filter(node => node !== leader);
  const db = await clientOf(t, cluster);
  await db.exec('CREATE TABLE t (x)');
  await third!.kill();
  await db.exec('INSERT INTO t VALUES (1)');
  await leader.kill();
  await second!.wipe();
  await third!.start();
  await second!.start();
  // This takes several election timeouts. Without the safeguard, these two would have elected a leader by now.
  await second!.child.line(/this node waits to become a member of its cluster/, WAIT_MS);
  await assert.rejects(connect({ servers: cluster.addresses, database: 'x.db', acquireTimeoutMs: 3000 }), {
    code: 'NO_LEADER',
  });
  await leader.start();
  await cluster.joined(second!);
  await cluster.voters(3);
  assert.deepEqual(await db.query('SELECT x FROM t'), [{ x: 1 }]);
});

test('no data is lost if one node dies while another rejoins after disk loss, and all three become voters again', async t => {
  const cluster = await JoiningCluster.found(t, 3, { args: SHORT_ELECTION_ARGS });
  const writes = await NumberedWrites.start(await clientOf(t, cluster), 4);
  await writes.more(50);
  const [first, second] = cluster.nodes;
  await first!.wipe();
  await first!.start();
  // In the middle of the rejoin: the old member is being removed, or the new one is receiving the data.
  await first!.child.line(/removing the member that this node was/, WAIT_MS);
  await second!.kill();
  // Either writes continue, or there is no leader until the second node is back.
  await second!.start();
  await cluster.joined(first!);
  await cluster.voters(3);
  await writes.more(50);
  await writes.stop();
  await writes.verify();
});

test("version 0.1.0 command lines still work after a disk loss, and another member's ID is rejected", async t => {
  const node = async (id: bigint, join?: string): Promise<ServeOptions> => {
    const args = [...SHORT_ELECTION_ARGS, ...(join === undefined ? [] : ['--join', join])];
    return { id, directory: temporaryDirectory(t), address: `127.0.0.1:${await freePort()}`, args };
  };
  const first = await node(1n);
  const servers = [first.address!];
  const cluster = administer({ servers, acquireTimeoutMs: WAIT_MS });
  const roles = async (): Promise<string[]> => (await cluster.servers()).map(({ id, role }) => `${id} ${role}`).sort();
  const joined = async (options: ServeOptions): Promise<ServedNode> => {
    const started = await serve(t, options);
    await started.child.line(/this node belongs to the cluster/, WAIT_MS);
    return started;
  };
  await serve(t, first);
  const second = await node(2n, first.address);
  const lost = await joined(second);
  assert.deepEqual(await roles(), ['1 voter', '2 standby'], 'of two voters none may be lost');
  await joined(await node(3n, first.address));
  assert.deepEqual(await roles(), ['1 voter', '2 voter', '3 voter']);
  await lost.kill();
  rmSync(second.directory, { recursive: true });
  await joined(second);
  assert.deepEqual(await roles(), ['1 voter', '2 voter', '3 voter']);

  const { code, stderr } = await serveAndFail(t, await node(2n, first.address));
  assert.equal(code, 1);
  assert.match(stderr, /id 2 belongs to the member at 127\.0\.0\.1:\d+, which is another server\n {2}hint: /);
  assert.deepEqual(await roles(), ['1 voter', '2 voter', '3 voter']);
});

test('a voter with damaged data rejoins automatically, but only once the others have a majority', async t => {
  const cluster = await JoiningCluster.found(t, 3, { args: SHORT_ELECTION_ARGS });
  const writes = await NumberedWrites.start(await clientOf(t, cluster), 2);
  await writes.more(20);
  const leader = await cluster.leader();
  const [damaged, other] = cluster.nodes.filter(node => node !== leader);
  await damaged!.kill();
  const segment = readdirSync(damaged!.directory).find(name => /^(open-|\d{16}-)/.test(name))!;
  const file = path.join(damaged!.directory, segment);
  const bytes = readFileSync(file);
  bytes[0] = 9;
  writeFileSync(file, bytes);

  const elsewhere = await serve(t, { directory: temporaryDirectory(t), address: `127.0.0.1:${await freePort()}` });
  const { address, directory } = damaged!;
  const command = ['serve', '--address', address, '--dir', directory, '--join', elsewhere.address];
  const wrong = await dqliteNode(t, ...command);
  assert.match(wrong.stderr, /did not remove this node: \S+ is not a member of the cluster at 127\.0\.0\.1:\d+/);
  await other!.kill();
  await assert.rejects(damaged!.start(), /unknown segment format 9.*The other members did not remove this node/);
  assert.ok(readFileSync(file).equals(bytes));

  await other!.start();
  await damaged!.start();
  await cluster.joined(damaged!);
  await cluster.voters(3);
  assert.match(damaged!.child.stderr, /level=warn msg="the data of this node is damaged: it was moved aside/);
  const folder = readdirSync(damaged!.directory).find(name => name.startsWith('damaged-'))!;
  assert.ok(readFileSync(path.join(damaged!.directory, folder, segment)).equals(bytes));
  const isReported = async (): Promise<boolean> =>
    (await clusterStatus(nodejsHost(), cluster.addresses)).warnings.some(line => line.includes(`set aside ${folder}`));
  await until(isReported, 'a warning about the folder', WAIT_MS);
  await writes.more(20);
  await writes.stop();
  await leader.kill();
  await writes.verify();
});

test('exactly one instance bootstraps the cluster when all of them try at startup', async t => {
  const cluster = await JoiningCluster.start(t, 3, { args: SHORT_ELECTION_ARGS });
  const { admin } = cluster;
  const founded = await Promise.all([admin.bootstrap(), admin.bootstrap(), admin.bootstrap()]);
  assert.deepEqual(founded.toSorted(), [false, false, true]);
  await cluster.voters(3);
  assert.equal(await admin.bootstrap(), false);
});

test('a node at a new address rejoins as a new member with its log, but a copy of a node does not start', async t => {
  const cluster = await JoiningCluster.found(t, 3, { args: SHORT_ELECTION_ARGS });
  const db = await clientOf(t, cluster);
  await db.exec('CREATE TABLE t (x)');
  const leader = await cluster.leader();
  const node = cluster.nodes.find(one => one !== leader)!;
  const address = `127.0.0.1:${await freePort()}`;
  const command = (directory: string): string[] => [
    ...['serve', '--address', address, '--dir', directory],
    ...['--join', cluster.addresses.join(','), ...SHORT_ELECTION_ARGS],
  ];

  await node.stop();
  const copy = path.join(temporaryDirectory(t), 'copy');
  cpSync(node.directory, copy, { recursive: true });
  await node.start();
  const { code, stderr } = await dqliteNode(t, ...command(copy));
  assert.equal(code, 1);
  assert.match(stderr, /copy is a copy: the original node, \d+, is running at 127\.0\.0\.1:\d+\n {2}hint: /);

  await node.stop();
  await db.exec('INSERT INTO t VALUES (1)');
  const moved = new Child(t, process.execPath, [MAIN, ...command(node.directory)]);
  await moved.line(/this node belongs to the cluster/, WAIT_MS);
  const addresses = [...cluster.addresses.filter(one => one !== node.address), address];
  await cluster.members(
    members =>
      members.every(({ role }) => role === 'voter') &&
      members
        .map(member => member.address)
        .toSorted()
        .join() === addresses.toSorted().join(),
    'the node votes at its new address',
  );
  assert.doesNotMatch(moved.stderr, /snapshot/);
  assert.deepEqual(await db.query('SELECT x FROM t'), [{ x: 1 }]);
  // Its directory records the new address.
  moved.signal('SIGTERM');
  assert.equal((await moved.end(WAIT_MS)).code, 0);
  const again = new Child(t, process.execPath, [MAIN, ...command(node.directory)]);
  await again.line(/this node belongs to the cluster/, WAIT_MS);
});
