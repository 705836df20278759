import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { until } from '../support/wait.ts';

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
