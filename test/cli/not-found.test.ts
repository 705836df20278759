/** No command shows an error or a limit as an empty result. */

import assert from 'node:assert/strict';
import { globSync, rmSync } from 'node:fs';
import { after, test } from 'node:test';
import { createSecret } from '../../src/base/host/index.ts';
import { Node, type NodeOptions } from '../../src/node/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { fullTest } from '../support/gate.ts';
import { ask } from '../support/http/http.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const { dqliteNode } = new CommandLine({ after });

const ARCHIVE_COMMANDS = [
  ['history', 'shop'],
  ['undo', 'shop', '--to', '2', '--yes'],
  ['fork', 'shop', '--at', '2', '--as', 'copy'],
  ['sql', 'shop', '--at', '2', 'SELECT 1'],
] as const;

test('a cluster that does not respond is never said to have no archive', async t => {
  const locked = await TestCluster.start(t, 1, { secret: createSecret(), archive: temporaryDirectory(t) });
  const cases = [
    [locked.servers[0]!, /secret/],
    [`127.0.0.1:${await freePort()}`, /cannot connect|ECONNREFUSED/],
  ] as const;
  for (const [address, cause] of cases) {
    for (const [command, ...args] of ARCHIVE_COMMANDS) {
      const { code, stderr } = await dqliteNode(command, '-s', address, ...args);
      assert.deepEqual([code, cause.test(stderr), /no archive/.test(stderr)], [1, true, false], stderr);
    }
  }
});

test('only a cluster whose members all respond is said to have no archive', async t => {
  const cluster = await TestCluster.start(t, 3);
  const history = async (): Promise<string> =>
    (await dqliteNode('history', '-s', cluster.servers.join(), 'shop')).stderr;
  assert.match(await history(), /the cluster has no archive/);
  const follower = await cluster.follower();
  await follower.stop();
  assert.ok((await history()).includes(`${follower.address} did not respond`));
});

test('.dump fails for a misspelled database, and the listings name it', async t => {
  const cluster = await TestCluster.start(t, 1);
  await (await cluster.client('shop')).exec('CREATE TABLE t (a)');
  const sql = (database: string, text: string) => dqliteNode('sql', '-s', cluster.servers[0]!, database, text);
  for (const [command, code] of [
    ['.dump', 1],
    ['.tables', 0],
    ['.schema', 0],
    ['.indexes', 0],
  ] as const) {
    const result = await sql('shpo', command);
    assert.deepEqual([result.code, result.stdout], [code, ''], command);
    assert.match(result.stderr, /no database "shpo"[^]*its databases are shop/, command);
  }
  assert.equal((await sql('shop', '.indexes')).stderr, '');
});

test('history, verify and status report a gap, and a filtered commit names its other tables', async t => {
  const [archive, directory] = [temporaryDirectory(t), temporaryDirectory(t)];
  const address = `127.0.0.1:${await freePort()}`;
  const start = (options: Partial<NodeOptions>): Promise<Node> =>
    Node.start({ address, directory, snapshotThreshold: 4, snapshotTrailing: 4, ...options });
  {
    await using node = await start({ archive });
    const db = await node.connect('shop');
    await db.exec('CREATE TABLE item (a); CREATE TABLE note (a); CREATE TABLE other (a)');
    await db.exec('BEGIN; INSERT INTO item VALUES (1); INSERT INTO note VALUES (1); COMMIT');
    assert.equal((await db.cluster.verifyArchive()).gaps, undefined);
  }
  {
    await using node = await start({});
    const db = await node.connect('shop');
    for (let i = 0; i < 200; i++) await db.exec('INSERT INTO other VALUES (1)');
  }
  await using node = await start({ archive, http: { address: '127.0.0.1:0' } });
  await (await node.connect('shop')).exec('INSERT INTO other VALUES (2)');
  const hasTwoSpans = async (): Promise<boolean> =>
    (await node.status()).archive?.gap !== undefined && (await node.status()).isHealthy;
  await until(hasTwoSpans, 'a base snapshot follows the gap', 120_000);

  const verify = await dqliteNode('verify', '-s', address);
  assert.match(verify.stderr, /warning: the archive has a gap, so entries \d+ to \d+ /);
  const status = await dqliteNode('status', '-s', address);
  assert.match(status.stdout, /warning: .*the archive has a gap/);
  assert.deepEqual([verify.code, status.code], [0, 0]);

  const history = (...args: string[]) => dqliteNode('history', '-s', address, 'shop', '--table', 'item', ...args);
  const { stdout, stderr } = await history();
  assert.match(stdout, /commits to shop after that gap/);
  const [, before] = /ended at a gap.* add --until (\d+)/.exec(stderr)!;
  assert.match((await history('--until', before!)).stdout, /item: 1 inserted; also changed: note\n/);
  assert.equal((await history('--since', '200000')).stderr, '');
  const found = await dqliteNode('undo', '-s', address, 'shop', '--find');
  assert.match(found.stderr, new RegExp(`ended at a gap.* add --to ${before}`));

  const page = async (fields: object) => {
    const { text } = await ask(node.httpAddress!, '/shop/past', {
      body: JSON.stringify({ do: 'history', tables: ['item'], ...fields }),
    });
    return (
      JSON.parse(text.trimEnd().split('\n').at(-1)!) as {
        result: { entries: { otherTables?: string[] }[]; next: number; gap?: { first: number } };
      }
    ).result;
  };
  const first = await page({});
  assert.deepEqual([first.entries, first.gap?.first], [[], first.next]);
  assert.deepEqual((await page({ before: first.next })).entries[0]!.otherTables, ['note']);
});

fullTest('a search that meets a deleted log chunk recommends only restore points that exist', async t => {
  const archive = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const options = { address, directory: temporaryDirectory(t), archive, snapshotThreshold: 4, snapshotTrailing: 0 };
  const chunks = (): string[] => globSync(`${archive}/*/log/*`).toSorted();
  {
    await using node = await Node.start(options);
    const db = await node.connect('shop');
    for (let entry = 3; entry <= 6; entry++) {
      await db.exec(entry === 3 ? 'CREATE TABLE t (a)' : 'INSERT INTO t VALUES (1)');
      await until(async () => (await node.status()).archive?.entry === entry, `entry ${entry} is archived`);
    }
    // Compact the log, so that the node cannot rewrite the chunk.
    const isCompacted = async (): Promise<boolean> => {
      await db.exec('INSERT INTO t VALUES (1)');
      return globSync(`${options.directory}/${'0'.repeat(15)}[1-4]-*`).length === 0;
    };
    await until(isCompacted, 'the log has dropped entry 4');
  }
  rmSync(chunks().find(name => /\/0+4-0+4-[^/]*$/.test(name))!);
  const run = (command: string, ...args: string[]) =>
    dqliteNode(command, '-s', address, '--from', archive, 'shop', ...args);
  const [history, find] = await Promise.all([run('history'), run('undo', '--find')]);
  assert.deepEqual([history.code, find.code], [1, 1]);
  assert.match(history.stderr, /entry 4 is missing[^]*use --until 3\. .*base snapshot/);
  assert.match(find.stderr, /entry 4 is missing[^]*use --to 3\. .*base snapshot/);
  assert.match((await run('history', '--until', '3')).stdout, /^entry 3, /);

  await using node = await Node.start(options);
  await (await node.connect('shop')).exec('INSERT INTO t VALUES (2)');
  await until(() => globSync(`${archive}/*/state/*/*.index`).length > 0, 'a base snapshot follows the gap', 120_000);
  const { stdout } = await run('undo', '--find');
  const [, newest] = /newest first:\n {2}entry (\d+)/.exec(stdout)!;
  assert.ok(stdout.includes(`The state before entry ${newest} is in a gap of the archive: --to 3 is the last`), stdout);
  assert.doesNotMatch(stdout, /use the previous entry/);
  assert.match((await run('history', '--entry', newest!)).stderr, /the state before entry \d+ is in a gap[^]*entry 3 /);
});
