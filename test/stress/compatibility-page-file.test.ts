/** Versions without a page file: on directories that use it, after `convert`, and as members during an upgrade. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { administer } from '../../src/client/index.ts';
import { mainOf, releaseFolder, releaseOf } from '../support/builds/earlier-versions.ts';
import { Child } from '../support/child.ts';
import { Connection } from '../support/client/connection.ts';
import { fill, fork, FORKS, readAll, readContent, type Content } from '../support/cluster/content.ts';
import { PAGED_MAIN, rootFiles, rootFileWritten, withPagedNode } from '../support/cluster/root-files.ts';
import { dqliteNode } from '../support/cluster/serve.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 60_000;
const SNAPSHOTS = ['--snapshot-threshold', '40'];
const SHORT_LOG = [...SNAPSHOTS, '--snapshot-trailing', '4'];

interface Place {
  readonly address: string;
  readonly directory: string;
}

const place = async (t: TestContext): Promise<Place> => ({
  address: `127.0.0.1:${await freePort()}`,
  directory: temporaryDirectory(t),
});

const launch = (t: TestContext, main: string, { address, directory }: Place, ...args: string[]): Child =>
  new Child(t, process.execPath, [main, 'serve', '--address', address, '--dir', directory, ...args]);

async function start(...args: Parameters<typeof launch>): Promise<Child> {
  const child = launch(...args);
  await child.line(/^ready /, DEADLINE_MS);
  return child;
}

async function stop(child: Child): Promise<void> {
  child.signal('SIGTERM');
  assert.equal((await child.end(DEADLINE_MS)).code, 0, child.stderr);
}

for (const release of [releaseOf('0.3.0'), releaseOf('0.4.0')]) {
  for (const [log, args] of [
    ['a compacted log', SHORT_LOG],
    ['a log from the first entry', SNAPSHOTS],
  ] as const) {
    test(`version ${release.version} loses no data when started on root files with ${log}, and starts after convert`, async t => {
      const old = mainOf(releaseFolder(release));
      const where = await place(t);
      let written: Map<string, Content> | undefined;
      const write = (stage: number) => async (address: string) => {
        if (stage > 0) assert.deepEqual(await readAll(address), written);
        await fill(address, stage);
        written = await readAll(address);
      };
      await withPagedNode(t, where, ['--id', '1', ...args], 'SIGKILL', write(0));
      const [roots, pages] = [rootFiles(where.directory), readFileSync(path.join(where.directory, 'pages'))];
      if (args === SHORT_LOG) {
        assert.equal((await launch(t, old, where, '--id', '1').end(DEADLINE_MS)).code, 1);
        assert.deepEqual(rootFiles(where.directory), roots);
        assert.ok(readFileSync(path.join(where.directory, 'pages')).equals(pages));
      } else {
        const child = await start(t, old, where, '--id', '1');
        assert.deepEqual(await readAll(where.address), written);
        await stop(child);
      }

      await withPagedNode(t, where, ['--id', '1', ...args], 'SIGKILL', write(1));
      assert.match((await dqliteNode(t, 'convert', where.directory)).stdout, /^Converted /);
      const child = await start(t, old, where, '--id', '1');
      await write(2)(where.address);
      await stop(child);
      await withPagedNode(t, where, ['--id', '1', ...args], 'SIGTERM', write(3));
    });
  }
}

test('version 0.4.0 refuses a log with a fork, and starts after a clean stop', async t => {
  const old = mainOf(releaseFolder(releaseOf('0.4.0')));
  const where = await place(t);
  const forks = (): Promise<Content[]> => Promise.all(FORKS.map(name => readContent(where.address, name)));
  const current = await start(t, MAIN, where, '--id', '1');
  await fill(where.address, 0);
  await fork(where.address);
  const written = await forks();
  current.signal('SIGKILL');
  await current.end(DEADLINE_MS);
  assert.equal((await launch(t, old, where, '--id', '1').end(DEADLINE_MS)).code, 1);
  assert.match((await dqliteNode(t, 'convert', where.directory)).stdout, /as a fork.*stop it cleanly/);
  await stop(await start(t, MAIN, where, '--id', '1'));
  const child = await start(t, old, where, '--id', '1');
  assert.deepEqual(await forks(), written);
  await stop(child);
});

test('a member with version 0.4.0 gets a snapshot from a root file, and keeps its limits until it is upgraded', async t => {
  const old = mainOf(releaseFolder(releaseOf('0.4.0')));
  const places = [await place(t), await place(t), await place(t)] as const;
  const servers = places.map(({ address }) => address);
  const args = (i: number): string[] => ['--id', `${i + 1}`, ...SHORT_LOG, ...(i === 0 ? [] : ['--join', servers[0]!])];
  const admin = administer({ servers, acquireTimeoutMs: DEADLINE_MS });
  const lead = (i: number): Promise<void> =>
    until(
      async () => {
        if ((await admin.leader()).address === servers[i]) return true;
        await admin.transfer(BigInt(i + 1)).catch(() => {});
        return false;
      },
      `node ${i + 1} leads`,
      DEADLINE_MS,
    );
  const children: Child[] = [];
  for (const [i, where] of places.entries()) children.push(await start(t, old, where, ...args(i)));
  const areVoters = async (): Promise<boolean> =>
    (await admin.servers()).filter(({ role }) => role === 'voter').length === 3;
  await until(areVoters, 'three voters', DEADLINE_MS);
  await lead(0);
  await fill(servers[0]!, 0);
  const upgrade = async (i: number): Promise<void> => {
    await stop(children[i]!);
    children[i] = await start(t, PAGED_MAIN, places[i]!, ...args(i));
    await until(areVoters, 'three voters', DEADLINE_MS);
    await lead(i);
  };
  await upgrade(1);
  await upgrade(0);

  // The leader keeps the log for a member that is behind, but not if it is much larger than the databases.
  await stop(children[2]!);
  for (let stage = 1; stage < 5; stage++) await fill(servers[0]!, stage);
  const written = await readAll(servers[0]!);
  await rootFileWritten(places[0].directory);
  children[2] = await start(t, old, places[2], ...args(2), '--log-level', 'info');
  await lead(2);
  assert.match(children[2].stderr, /installed a snapshot from another node/);
  assert.deepEqual(await readAll(servers[2]!), written);

  await lead(0);
  const onLeader = async (...statements: string[]): Promise<void> => {
    const client = await Connection.open(servers[0]!, 'large.db');
    try {
      for (const sql of statements) await client.exec(sql);
    } finally {
      client.close();
    }
  };
  await onLeader('CREATE TABLE t (v)', 'INSERT INTO t VALUES (zeroblob(66 * 1024 * 1024))');
  await assert.rejects(onLeader('VACUUM'), /limit is 67108864 \(maxVacuumBytes\) because a member/);
  await upgrade(2);
  await lead(0);
  await onLeader('VACUUM');
});
