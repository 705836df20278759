/** The archive with the real version 0.3.0: before, during and after a rolling upgrade. */

import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { listClusters } from '../../src/recovery/archive/index.ts';
import { connect, type Client } from '../../src/client/index.ts';
import { clusterStatus, type ClusterStatus } from '../../src/client/cluster/index.ts';
import { createSecret, createClientHost, nodejsHost } from '../../src/base/host/index.ts';
import { Node } from '../../src/node/index.ts';
import { listMoments, openPast } from '../../src/recovery/point-in-time/index.ts';
import { Child, run, type Finished } from '../support/child.ts';
import { mainOf, releaseFolder, releaseOf } from '../support/builds/earlier-versions.ts';
import { freePort } from '../support/ports.ts';
import { shiftedHost } from '../support/faults/shifted-clock.ts';
import { fullTest } from '../support/gate.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DAY_MS = 86_400_000;
const DEADLINE_MS = 120_000;

class Cluster {
  readonly folder: string;
  readonly archive: string;
  readonly addresses: readonly string[];
  readonly secretFile: string;
  /** The clock of the nodes of this version. */
  readonly host = shiftedHost();
  readonly #t: TestContext;
  readonly #main = mainOf(releaseFolder(releaseOf('0.3.0')));
  readonly #stops = new Map<number, () => Promise<unknown>>();
  #db: Promise<Client> | undefined = undefined;
  rows = 0;

  constructor(t: TestContext, addresses: readonly string[]) {
    t.after(async () => {
      await this.disconnect();
      for (const stop of this.#stops.values()) await stop();
    });
    this.#t = t;
    this.addresses = addresses;
    this.folder = temporaryDirectory(t);
    this.archive = path.join(this.folder, 'archive');
    this.secretFile = path.join(this.folder, 'secret');
    writeFileSync(this.secretFile, createSecret(), { mode: 0o600 });
  }

  get db(): Promise<Client> {
    const { addresses: servers, secretFile } = this;
    return (this.#db ??= connect({ servers, secretFile, database: 'app.db', acquireTimeoutMs: DEADLINE_MS }));
  }

  async start(number: number, version: 'old' | 'new', directory = path.join(this.folder, `n${number}`)): Promise<void> {
    await this.#stops.get(number)?.();
    const { addresses: join, archive, secretFile, host } = this;
    const address = join[number]!;
    if (version === 'new') {
      const node = await Node.start({ address, directory, join, archive, secretFile, host });
      return void this.#stops.set(number, () => node.close());
    }
    const options = ['--address', address, '--dir', directory, '--join', join.join(), '--archive', archive];
    const child = new Child(this.#t, process.execPath, [this.#main, 'serve', ...options, '--secret-file', secretFile]);
    this.#stops.set(number, () => (child.signal('SIGTERM'), child.end()));
    await child.line(/^ready /, DEADLINE_MS);
  }

  async stop(number: number): Promise<void> {
    await this.disconnect();
    await this.#stops.get(number)!();
    this.#stops.delete(number);
  }

  /** A client stays bound to the first cluster that it connects to. */
  async disconnect(): Promise<void> {
    await (await this.#db)?.close();
    this.#db = undefined;
  }

  old(...words: string[]): Promise<Finished> {
    return run(this.#t, process.execPath, [this.#main, ...words, '--secret-file', this.secretFile]);
  }

  status(): Promise<ClusterStatus> {
    return clusterStatus(createClientHost(nodejsHost(), { secretFile: this.secretFile }), this.addresses);
  }

  /** Waits until all members are voters, and one of them leads. */
  async lead(number: number): Promise<void> {
    const { cluster } = await this.db;
    const leads = async (): Promise<boolean> => {
      const { members, leader } = await this.status();
      const voters = members.filter(({ role, isFollowing }) => role === 'voter' && isFollowing);
      if (voters.length < this.addresses.length) return false;
      if (leader?.address === this.addresses[number]) return true;
      await cluster.transfer(voters.find(({ address }) => address === this.addresses[number])!.id).catch(() => {});
      return false;
    };
    await until(leads, `node ${number} leads`, DEADLINE_MS);
  }

  /** Writes a row, and waits until it is archived. */
  async write(): Promise<void> {
    const db = await this.db;
    const sql = 'CREATE TABLE IF NOT EXISTS t (n INTEGER PRIMARY KEY); INSERT OR REPLACE INTO t VALUES ';
    this.rows++;
    // A clock jump can cause a loss of leadership.
    const isWritten = (): Promise<boolean> =>
      db.exec(`${sql}(${this.rows})`).then(
        () => true,
        () => false,
      );
    await until(isWritten, 'the write', DEADLINE_MS);
    const isArchived = async (): Promise<boolean> => {
      const { archive, leader } = await this.status();
      return leader !== undefined && archive?.entry !== undefined && archive.lagMs === 0;
    };
    await until(isArchived, 'the archive has the row', DEADLINE_MS);
  }

  /** Advances the clock and writes until the archive's files satisfy a condition. */
  async writeUntil(what: string, isSo: (files: string[]) => boolean): Promise<void> {
    const step = async (): Promise<boolean> => {
      this.host.advance(40_000);
      await this.write();
      return isSo(this.files);
    };
    await until(step, what, DEADLINE_MS);
  }

  get files(): string[] {
    return readdirSync(this.archive, { recursive: true, encoding: 'utf8' });
  }

  async restored(at?: number, cluster?: string): Promise<{ rows: number; entry: number }> {
    const past = await openPast({ archive: this.archive, secretFile: this.secretFile, at, cluster });
    const db = past.connect('app.db');
    try {
      const [row] = await db.sql<{ rows: number }>`SELECT count(*) AS rows FROM t`;
      return { rows: row!.rows, entry: past.entry };
    } finally {
      await db.close();
      await past.close();
    }
  }
}

async function clusterOf(t: TestContext, size: number): Promise<Cluster> {
  const addresses: string[] = [];
  while (addresses.length < size) addresses.push(`127.0.0.1:${await freePort()}`);
  const cluster = new Cluster(t, addresses);
  for (const number of addresses.keys()) await cluster.start(number, 'old');
  assert.equal((await cluster.old('found', '-s', addresses.join())).code, 0);
  return cluster;
}

test('after a rolling upgrade, the archive continues and is merged, and version 0.3.0 then refuses to restore it', async t => {
  const cluster = await clusterOf(t, 3);
  const { archive, folder } = cluster;
  await cluster.lead(0);
  await cluster.write();
  const [first, firstMs] = [await cluster.restored(), Date.now()];
  assert.equal(first.rows, 1);
  const firstChunks = cluster.files.filter(file => file.endsWith('.log'));

  await cluster.start(1, 'new');
  await cluster.lead(1);
  cluster.host.advance(DAY_MS);
  await cluster.writeUntil('a base snapshot of format 1', files => files.some(file => file.endsWith('.last')));
  // A member that responds too late counts as unresponsive until the next cycle.
  const isExplained = async (): Promise<boolean> => {
    if ((await cluster.status()).archive!.mergeWaitsFor?.includes('runs an earlier version') === true) return true;
    cluster.host.advance(5 * 60_000);
    await cluster.write();
    return false;
  };
  await until(isExplained, 'status names a member with an earlier version', DEADLINE_MS);
  assert.deepEqual(
    cluster.files.filter(file => /merged|\.pages$|9007199254740991/.test(file)),
    [],
  );
  await cluster.lead(2);
  await cluster.write();
  const mixed = await cluster.restored();
  assert.equal(mixed.rows, cluster.rows);
  const byOld = await cluster.old('restore', '--from', archive, '--database', 'app.db', path.join(folder, 'mixed.db'));
  assert.match(byOld.stdout, new RegExp(`as of entry ${mixed.entry}:`), byOld.stderr);

  for (const number of [0, 2]) {
    await cluster.start(number, 'new');
    await cluster.lead(1);
  }
  await cluster.writeUntil('the merge', files => firstChunks.every(file => !files.includes(file)));
  assert.deepEqual([await cluster.restored(first.entry), await cluster.restored(mixed.entry)], [first, mixed]);
  assert.equal((await cluster.restored()).rows, cluster.rows);
  const target = path.join(folder, 'refused');
  for (const words of [
    ['--database', 'app.db', target],
    ['--at', String(first.entry), target],
    ['--at', new Date(firstMs).toISOString(), target],
    ['--dir', target, '--address', '127.0.0.1:1'],
  ]) {
    const { code, stderr } = await cluster.old('restore', '--from', archive, ...words);
    assert.deepEqual([code, existsSync(target)], [1, false]);
    assert.match(stderr, /format 2, which a later version has written/);
  }

  // A member that is downgraded to 0.3.0 still archives, and does no harm.
  await cluster.start(0, 'old');
  await cluster.lead(0);
  await cluster.write();
  assert.deepEqual([await cluster.restored(first.entry), (await cluster.restored()).rows], [first, cluster.rows]);
});

fullTest(
  'the archive of a cluster that version 0.3.0 restored from a base snapshot is continued, and its origin is recorded',
  async t => {
    const cluster = await clusterOf(t, 1);
    const { archive, folder, secretFile, addresses } = cluster;
    await cluster.write();
    const origin = {
      kind: 'restored',
      cluster: (await listMoments({ archive, secretFile })).cluster,
      entry: (await cluster.restored()).entry,
    };
    const directory = path.join(folder, 'restored');
    assert.equal(
      (await cluster.old('restore', '--from', archive, '--dir', directory, '--address', addresses[0]!)).code,
      0,
    );
    await cluster.disconnect();
    await cluster.start(0, 'old', directory);
    await cluster.writeUntil('a base snapshot', files => files.some(file => file.endsWith('.last')));
    const id = (await cluster.status()).cluster!;
    const old = await cluster.restored(undefined, id);
    assert.equal(old.rows, cluster.rows);

    await cluster.start(0, 'new', directory);
    cluster.host.advance(DAY_MS);
    await cluster.writeUntil('format 2', files =>
      ['.index', 'merged'].every(ending => files.some(file => file.endsWith(ending))),
    );
    assert.deepEqual(
      [await cluster.restored(old.entry, id), (await cluster.restored(undefined, id)).rows],
      [old, cluster.rows],
    );
    assert.equal((await (await cluster.db).cluster.proveArchive()).defect, undefined);
    const listed = await listClusters(await nodejsHost().objectsAt(archive));
    assert.deepEqual(
      listed.map(found => [found.cluster, found.addresses, found.origin]),
      [
        [id, addresses, origin],
        [origin.cluster, undefined, undefined],
      ],
    );
  },
);

fullTest('version 0.3.0 refuses to restore an archive that has a new timeline, even if nothing is merged', async t => {
  const cluster = await clusterOf(t, 1);
  const { archive, folder } = cluster;
  const copy = path.join(folder, 'copy');
  await cluster.write();
  await cluster.stop(0);
  cpSync(path.join(folder, 'n0'), copy, { recursive: true });
  await cluster.start(0, 'old');
  for (let i = 0; i < 3; i++) await cluster.write();
  const [abandoned, abandonedMs] = [await cluster.restored(), Date.now()];
  await cluster.stop(0);

  await cluster.start(0, 'new', copy);
  await cluster.write();
  await until(() => cluster.files.some(file => /timelines.*\.(?:log|late)$/.test(file)), 'the timeline', DEADLINE_MS);
  await cluster.stop(0);
  assert.deepEqual([abandoned.rows, cluster.files.filter(file => file.includes('merged'))], [4, []]);
  const target = path.join(folder, 'refused');
  for (const words of [
    ['--database', 'app.db', target],
    ['--at', String(abandoned.entry), target],
    ['--at', new Date(abandonedMs).toISOString(), target],
    ['--dir', target, '--address', '127.0.0.1:1'],
  ]) {
    const { code, stderr } = await cluster.old('restore', '--from', archive, ...words);
    assert.deepEqual([code, existsSync(target)], [1, false]);
    assert.match(stderr, /format 2, which a later version has written/);
  }
});
