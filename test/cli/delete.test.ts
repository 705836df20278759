import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Node } from '../../src/node/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { until } from '../support/wait.ts';
import { filesContaining } from '../support/file-search.ts';
import { temporaryDirectory } from '../support/temporary.ts';

test('delete removes one database, and only after confirmation', async t => {
  const { dqliteNode } = new CommandLine(t);
  const [address] = (await TestCluster.start(t, 1)).servers as [string];
  const names = async (): Promise<string> =>
    (await dqliteNode('cluster', '-s', address, 'databases')).stdout.replaceAll(/\|\d+\n/g, ' ');
  for (const name of ['keep', 'shop']) await dqliteNode('sql', '-s', address, name, 'CREATE TABLE t (a)');

  const unconfirmed = await dqliteNode('delete', '-s', address, 'shop');
  assert.equal(unconfirmed.stdout, `The database shop (8.2kB) will be deleted from the cluster at ${address}.\n`);
  assert.match(unconfirmed.stderr, /nothing was changed\n {2}hint: add --yes/);
  const misspelled = await dqliteNode('delete', '-s', address, 'shpo', '--yes');
  assert.match(misspelled.stderr, /"shpo".*\n.*keep, shop/);
  assert.deepEqual([unconfirmed.code, misspelled.code, await names()], [1, 1, 'keep shop ']);

  const deleted = await dqliteNode('delete', '-s', address, 'shop', '--yes');
  assert.deepEqual([deleted.code, deleted.stdout, deleted.stderr], [0, 'Deleted shop.\n', '']);
  await until(async () => (await names()) === 'keep ', 'only the other database is listed');
});

test('delete ends the grants, and --erase removes the data and names the archive', async t => {
  const { dqliteNode } = new CommandLine(t);
  const cluster = await TestCluster.start(t, 1, { archive: { to: temporaryDirectory(t), days: 7 } });
  const { address, directory } = cluster.members[0]!;
  await (await cluster.client('shop')).exec("CREATE TABLE t AS SELECT 'a-private-remark'");
  await cluster.admin.grant({ client: 'shared', name: 'ada', database: 'shop', right: 'read' });

  const deleted = await dqliteNode('delete', '-s', address, 'shop', '--yes');
  assert.deepEqual([deleted.stdout, deleted.stderr], ['Deleted shop.\n', '']);
  await until(async () => (await cluster.admin.permissions()).grants.length === 0, 'the grant has ended');
  await cluster.admin.grant({ client: 'shared', database: 'shop', right: 'read' });
  const unconfirmed = await dqliteNode('delete', '-s', address, 'shop', '--erase');
  assert.deepEqual([unconfirmed.code, (await cluster.admin.permissions()).grants.length], [1, 1]);

  const { code, stdout, stderr } = await dqliteNode('delete', '-s', address, 'shop', '--erase', '--yes');
  assert.equal(code, 0);
  assert.match(stderr, /has no database "shop"/);
  assert.match(stdout, /^Erased shop, up to entry \d+, from 127.*\nNo database had this name/);
  const days = (Date.parse(/last copy by ([\d-]+)\./.exec(stdout)![1]!) - Date.now()) / 86_400_000;
  assert.ok(days > 7.9 && days <= 9, stdout);
  assert.deepEqual(
    [filesContaining(directory, 'a-private-remark'), (await cluster.admin.permissions()).grants],
    [[], []],
  );
});

test('restore names the erasures that would resume, and suggests a point that keeps the data', async t => {
  const { dqliteNode } = new CommandLine(t);
  const to = temporaryDirectory(t);
  const cluster = await TestCluster.start(t, 1, { archive: { to } });
  const member = cluster.members[0]!;
  const names = ['first', 'second', 'third'];
  for (const name of names) await (await cluster.client(name)).exec('CREATE TABLE t AS SELECT 1 AS v');
  const beforeFirst = member.node.metrics().commitIndex;
  await cluster.admin.erase('first');
  await Promise.all(names.slice(1).map(name => cluster.admin.erase(name)));
  await cluster.admin.verifyArchive();
  await member.stop();
  const list = (name: string) => dqliteNode('restore', '--from', to, '--list', '--database', name);
  const restore = (at: string, directory: string) =>
    dqliteNode('restore', '--from', to, '--at', at, '--dir', directory, '--address', member.address);
  const suggestionIn = (text: string): string => /--at (\d+)/.exec(text)?.[1] ?? assert.fail(text);

  assert.equal(suggestionIn((await list('first')).stderr), String(beforeFirst));
  const listed = await list('third');
  const inside = await restore(suggestionIn(listed.stdout), temporaryDirectory(t));
  assert.match(inside.stderr, /the erasure of (second, )?third is in progress/);
  assert.deepEqual([inside.code, suggestionIn(inside.stderr)], [0, suggestionIn(listed.stderr)]);

  const directory = temporaryDirectory(t);
  assert.equal((await restore(suggestionIn(inside.stderr), directory)).stderr, '');
  await using node = await Node.start({ address: member.address, directory });
  const db = await node.connect('third');
  assert.deepEqual([await db.cluster.frozen(), await db.query('SELECT v FROM t')], [[], [{ v: 1 }]]);
});
