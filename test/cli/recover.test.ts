/** `dqlite-node recover`: a member of a cluster that has lost its quorum continues alone. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { after, test } from 'node:test';
import { createSecret } from '../../src/base/host/index.ts';
import { Child } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster, type Member } from '../support/cluster/cluster.ts';
import { copyOf } from '../support/cluster/copies.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { serve } from '../support/cluster/serve.ts';
import { SHORT_ELECTIONS } from '../support/cluster/timing.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { Connection } from '../support/client/connection.ts';
import { until } from '../support/wait.ts';

const { dqliteNode } = new CommandLine({ after });

const ID = 3297041220608546238n;
const MEMBER = `${ID},node.test:1,voter`;

function contents(directory: string): Map<string, string> {
  return new Map(readdirSync(directory).map(name => [name, readFileSync(path.join(directory, name), 'latin1')]));
}

test('recover turns one of three nodes into a single-node cluster, and only after confirmation', async t => {
  const directory = copyOf(t, 'three-node-clean/node1');
  // This file contains the old address.
  rmSync(path.join(directory, 'info.yaml'));
  const before = contents(directory);
  // With --force, recover does not dial the fixture's addresses, which this test does not own.
  const refused = await dqliteNode('recover', '--dir', directory, '--member', MEMBER, '--force');
  assert.equal(refused.code, 1);
  assert.match(refused.stdout, /the log ends with entry 68 of term 3\./);
  assert.match(refused.stdout, /Removed: 3287592638544079449, 13186195581393062085\. Never restart these nodes/);
  assert.match(refused.stdout, /not in this directory will be lost\. If/);
  assert.match(refused.stdout, /in a term above 3, or in term 3 after entry 68\./);
  assert.match(
    refused.stderr,
    /cannot ask for confirmation without a terminal; nothing was changed\n {2}hint: add --yes/,
  );
  assert.deepEqual(contents(directory), before);

  const done = await dqliteNode('recover', '--dir', directory, '--member', MEMBER, '--yes', '--force');
  assert.equal(done.code, 0, done.stderr);
  assert.match(done.stdout, /Wrote the new membership to .* as entry 69\.\nCheck the addresses in cluster\.yaml,/);
  const after = contents(directory);
  const added = [...after.keys()].filter(name => !before.has(name));
  assert.deepEqual(added, ['0000000000000069-0000000000000069', 'dqlite-lock']);
  for (const [name, content] of before) assert.equal(after.get(name), content, `${name} stays as it was`);

  const node = await serve(t, { directory, id: ID });
  const client = await Connection.open(node.address, 'demo');
  assert.deepEqual(await client.values('SELECT count(*) FROM model'), [[58n]]);
  await client.exec("INSERT INTO model VALUES ('after', 'recovery')");
  const answer = await client.call({ kind: 'cluster', format: 1 });
  assert.deepEqual(answer.kind === 'servers' && answer.servers.map(({ address }) => address), ['node.test:1']);
  const inUse = await dqliteNode('recover', '--dir', directory, '--member', MEMBER, '--yes');
  assert.equal(inUse.code, 1);
  assert.match(inUse.stderr, /is in use by process \d+/);
  await node.stop();
  const again = await serve(t, { directory, id: ID });
  const second = await Connection.open(again.address, 'demo');
  assert.deepEqual(await second.values('SELECT count(*) FROM model'), [[59n]]);
  await again.stop();
});

test('recover rejects a directory without a log and a damaged directory', async t => {
  const empty = temporaryDirectory(t);
  const nothing = await dqliteNode('recover', '--dir', empty, '--member', MEMBER, '--yes');
  assert.equal(nothing.code, 1);
  assert.match(nothing.stderr, /contains no Raft log: there is nothing to recover/);
  assert.deepEqual(readdirSync(empty), []);
  const damaged = copyOf(t, 'three-node-clean/node1');
  rmSync(path.join(damaged, '0000000000000001-0000000000000001'));
  const refused = await dqliteNode('recover', '--dir', damaged, '--member', MEMBER, '--yes', '--force');
  assert.equal(refused.code, 1);
  assert.match(refused.stderr, /the log does not begin at entry 1/);
});

test('recover restores several members from copies of one directory, each started once with its ID', async t => {
  const first = `127.0.0.1:${await freePort()}`;
  const address = `127.0.0.1:${await freePort()}`;
  const directory = temporaryDirectory(t);
  await (await serve(t, { directory, address: first })).stop();
  const stranger = await dqliteNode('recover', '--dir', directory, '--member', `5,${first},voter`, '--yes');
  assert.equal(stranger.code, 1);
  assert.ok(
    stranger.stderr.includes(`belongs to node 1, but no --member has that id\n  hint: add --member 1,${first},voter`),
  );
  const members = ['--member', `1,${first},standby`, '--member', `2,${address},voter`];
  const { code, stdout, stderr } = await dqliteNode('recover', '--dir', directory, ...members, '--yes');
  assert.equal(code, 0, stderr);
  const next = `--id 2 --address ${address} --join ${first},${address}`;
  assert.ok(stdout.includes(next), stdout);
  const command = ['serve', '--dir', directory, '--address', address];
  const refused = await dqliteNode(...command);
  assert.match(
    refused.stderr,
    /it belongs to node 1 .*\n {2}hint: .* after "dqlite-node recover", add --id 2 for the first start/,
  );
  for (const id of [
    ['--id', '2'],
    ['--join', `${first},${address}`],
  ]) {
    const child = new Child(t, process.execPath, [MAIN, ...command, ...id]);
    await child.line(/^ready /, 20_000);
    child.signal('SIGTERM');
    assert.equal((await child.end(20_000)).code, 0);
  }
});

function recoverAlone({ id, address, directory }: Pick<Member, 'id' | 'address' | 'directory'>, ...args: string[]) {
  return dqliteNode('recover', '--dir', directory, '--member', `${id},${address},voter`, '--yes', ...args);
}

test('recover refuses until the other members have lost their quorum, and if it cannot ask them', async t => {
  const cluster = await TestCluster.start(t, 3, { secret: createSecret(), ...SHORT_ELECTIONS });
  const standby = await cluster.join('standby');
  const [first, second, stale] = cluster.members as [Member, Member, Member];
  const [right, wrong] = [cluster.secret!, createSecret()].map(secret => {
    const file = path.join(temporaryDirectory(t), 'secret');
    writeFileSync(file, secret, { mode: 0o600 });
    return `--secret-file=${file}`;
  }) as [string, string];
  await cluster.caughtUp();
  await stale.stop();
  const before = contents(stale.directory);
  const assertRefused = async (reason: RegExp, ...args: string[]): Promise<void> => {
    const { code, stderr } = await recoverAlone(stale, ...args);
    assert.match(stderr, reason);
    assert.deepEqual([code, contents(stale.directory)], [1, before]);
  };
  await assertRefused(/has not lost its quorum/, right);
  await assertRefused(/cannot be asked.*\n.*--secret-file/);
  await assertRefused(/cannot be asked/, wrong);

  await second.stop();
  await first.stop();
  await first.start();
  const { code, stdout, stderr } = await recoverAlone(stale, right);
  assert.equal(code, 0, stderr);
  assert.ok(stdout.includes(`${second.address} is unreachable`), stdout);
  assert.ok(stdout.includes(`${standby.address} is running without a leader`), stdout);
});

test('recover refuses while a majority of the voters is between leaders', async t => {
  const cluster = await TestCluster.start(t, 3, SHORT_ELECTIONS);
  const [first, second, stale] = cluster.members as [Member, Member, Member];
  await cluster.caughtUp();
  await stale.stop();
  cluster.isolate(first);
  await until(() => [first, second].every(({ node }) => node.leader === undefined), 'no node knows a leader');
  assert.match((await recoverAlone(stale)).stderr, /2 of 3 voters are running/);
});

test('recover refuses for a hung member, dials nobody with --copy or --force, and ignores another cluster', async t => {
  const cluster = await TestCluster.start(t, 2, SHORT_ELECTIONS);
  const [survivor, lost] = cluster.members as [Member, Member];
  await lost.stop();
  await survivor.stop();
  let connections = 0;
  const hung = net.createServer(socket => {
    connections++;
    socket.on('error', () => {}).resume();
  });
  t.after(() => void hung.close());
  await once(hung.listen(Number(lost.address.split(':')[1]), '127.0.0.1'), 'listening');
  for (const flag of ['--copy', '--force']) {
    const directory = temporaryDirectory(t);
    cpSync(survivor.directory, directory, { recursive: true });
    const { code } = await recoverAlone({ id: survivor.id, address: survivor.address, directory }, flag);
    assert.deepEqual([code, connections], [0, 0]);
  }
  assert.match((await recoverAlone(survivor)).stderr, /cannot be asked .*no response/);
  await once(hung.close(), 'close');

  await serve(t, { directory: temporaryDirectory(t), address: lost.address });
  assert.match((await recoverAlone(survivor)).stdout, /belongs to another cluster[^]*Wrote the new membership/);
});
