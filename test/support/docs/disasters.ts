/** Stages each accident of docs/operations/disaster-recovery.md, follows its runbook, and checks that the data is back. */

import assert from 'node:assert/strict';
import { cpSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { listClusters } from '../../../src/recovery/point-in-time/index.ts';
import { CommandLine } from '../cli/command-line.ts';
import { until } from '../wait.ts';
import { Runbook } from './runbook.ts';
import { fullTest, IS_GATE } from '../gate.ts';

const SINGLE = '127.0.0.1:9004';
const FIRST_RUNBOOK = 'all disks lost';

const serveCommand = (number: number): string =>
  `npx dqlite-node serve --join $NODES --archive $ARCHIVE --dir data/node${number} --address 127.0.0.1:900${number}`;

export async function playDisasters(t: TestContext): Promise<void> {
  const book = await Runbook.open(t, 'docs/operations/disaster-recovery.md');
  const { dqliteNode } = new CommandLine(t);
  const { variables } = book;
  const [nodes, archive] = [variables['NODES']!, variables['ARCHIVE']!];
  const data = (name = ''): string => path.join(book.cwd, 'data', name);
  const succeed = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await dqliteNode(...args);
    assert.equal(code, 0, `${args.join(' ')}: ${stdout}${stderr}`);
    return stdout.trim();
  };
  const tickets = (servers = nodes, database = 'app.db'): Promise<string> =>
    succeed('sql', '-s', servers, database, "SELECT group_concat(name, ' ') FROM ticket");
  const insert = (name: string, servers = nodes): Promise<string> =>
    succeed(
      'sql',
      '-s',
      servers,
      'app.db',
      `CREATE TABLE IF NOT EXISTS ticket (name); INSERT INTO ticket VALUES ('${name}')`,
    );
  const archived = async (name: string, servers = nodes): Promise<void> => {
    await insert(name, servers);
    await succeed('verify', '-s', servers);
  };
  const healthy = (): Promise<void> =>
    until(async () => {
      const { code, stdout } = await dqliteNode('status', '-s', nodes, '--json');
      return code === 0 && stdout.match(/"role": "voter"/g)?.length === 3;
    }, 'three healthy voters');
  const startAll = (): Promise<unknown> => Promise.all([1, 2, 3].map(number => book.serve(serveCommand(number))));
  const loseAll = async (): Promise<void> => {
    await until(async () => (await listClusters(archive))[0]?.addresses?.length === 3, 'the members are recorded');
    await book.stop('SIGKILL');
    rmSync(data(), { recursive: true });
  };
  /** Each runbook continues with the cluster of the previous one, so the gate runs the first. */
  const runbook = async (name: string, play: () => Promise<void>): Promise<void> => {
    if (IS_GATE && name !== FIRST_RUNBOOK) return fullTest(name);
    let hasPassed = false;
    await t.test(`the runbook recovers the data: ${name}`, async () => {
      await play();
      hasPassed = true;
    });
    assert.ok(hasPassed, name);
  };

  await startAll();
  await succeed('bootstrap', '-s', nodes);
  await healthy();
  await archived('first');
  variables['TIME'] = new Date().toISOString();
  await archived('second');

  await runbook(FIRST_RUNBOOK, async () => {
    await loseAll();
    await startAll();
    assert.match(await book.play('bootstrap', 1), /restore --from .*--archive-ignore/);
    await book.stop('SIGTERM');
    await book.play('--list');
    await book.play('--dir data/node1');
    await book.play('serve');
    await healthy();
    await book.play('verify');
    assert.equal(await tickets(), 'first second');
  });

  await runbook('automatic restore', async () => {
    await archived('third');
    await loseAll();
    await book.play('--auto-restore');
    await healthy();
    assert.equal(await tickets(), 'first second third');
    await archived('fourth');
    await until(async () => (await listClusters(archive))[0]?.addresses?.length === 3, 'the members are recorded');
    assert.equal((await listClusters(archive)).length, 3, 'only one node has restored');
  });

  await runbook('several clusters in one location', async () => {
    variables['CLUSTER'] = /^cluster (\w{8})/.exec(await book.play('--list'))![1]!;
    await book.play('check.db');
    await succeed('import', '-s', nodes, 'check.db', path.join(book.cwd, 'check.db'));
    assert.equal(await tickets(nodes, 'check.db'), 'first second third fourth');
    assert.match(await book.play('--at $TIME'), /^1\n/);
  });

  await runbook('archive outage', async () => {
    await succeed('verify', '-s', nodes);
    renameSync(archive, `${archive}.away`);
    writeFileSync(archive, '');
    await insert('fifth');
    await until(async () => (await dqliteNode('status', '-s', nodes)).code === 1, 'status reports the outage');
    assert.match(await book.play('status', 1), /^- .*archive/m);
    await book.play('export');
    assert.match(await book.play('--restart-check'), /^warning: .*archive/m);
    await book.play('rolling-restart.sh');
    rmSync(archive);
    renameSync(`${archive}.away`, archive);
    await healthy();
    await until(async () => (await dqliteNode('verify', '-s', nodes)).code === 0, 'all nodes have retried');
    await book.play('verify');
  });

  await runbook('majority lost', async () => {
    await book.stop('SIGKILL');
    for (const name of ['node2', 'node3']) rmSync(data(name), { recursive: true });
    variables['NODE_ID'] = new RegExp(`(\\d+)\\D+${book.local('127.0.0.1:9001')}`).exec(
      await book.play('inspect'),
    )![1]!;
    await book.play('recover');
    await book.play('serve');
    await healthy();
    await book.play('verify');
    assert.equal(await tickets(), 'first second third fourth fifth');
  });

  await runbook('a member restored from a directory copy', async () => {
    await book.stop('SIGTERM', ['data/node3']);
    await insert('sixth');
    await book.play('mv data/node3');
    await healthy();
    assert.equal(await tickets(), 'first second third fourth fifth sixth');
    await book.stop('SIGKILL');
  });

  await runbook('a single node restored from a directory copy', async () => {
    const single = book.local(SINGLE);
    const runWith = async (directory: string, name: string): Promise<void> => {
      await book.stop('SIGTERM');
      await book.serve(`npx dqlite-node serve --archive /mnt/single --dir ${directory} --address ${SINGLE}`);
      await archived(name, single);
    };
    await runWith('data/single', 'shared');
    await book.stop('SIGTERM');
    cpSync(data('single'), data('copy'), { recursive: true });
    await runWith('data/single', 'abandoned');
    await runWith('data/copy', 'new');
    variables['TIME'] = (await book.play('--list')).match(/\d{4}-[\d-]+T[\d:.]+Z/g)!.at(-1)!;
    await book.play('fork');
    assert.deepEqual(
      [await tickets(single), await tickets(single, 'abandoned.db')],
      ['shared new', 'shared abandoned'],
    );
    await book.play('undo');
    assert.equal(await tickets(single), 'shared abandoned');
  });

  if (!IS_GATE) assert.deepEqual(book.remaining, []);
}
