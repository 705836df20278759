/**
 * `test/fixtures/releases` has a data directory and an archive that a real release wrote, for each stored format. The
 * test opens each directory, restores each archive, and compares every row with what that release returned. The README
 * in that directory explains how to add one.
 */

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { after, test, type TestContext } from 'node:test';
import type { Host } from '../../src/base/host/index.ts';
import type { ClusterPermissions, Quota } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { DAY_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { listClusters } from '../../src/recovery/point-in-time/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { shiftedHost } from '../support/faults/shifted-clock.ts';
import { freePort } from '../support/ports.ts';
import { extractFixture, readStoredContent, type StoredContent } from '../support/release-fixtures.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const WITHOUT_ARCHIVE = ['0.1.0', '0.2.0'];
const FORMAT_1 = ['0.3.0', '0.3.0-encrypted', '0.3.0-restored', '0.3.0-two-histories'];
const WITH_ARCHIVE = [
  ...FORMAT_1,
  '0.4.0',
  '0.5.0',
  '0.6.0',
  '0.7.0',
  '0.8.0',
  '0.9.1',
  '0.10.0',
  '0.11.1',
  '1.0.0-rc.4',
  '1.0.0-rc.5',
];
/** The archive is maintained on a thread of low priority. */
const MAINTENANCE_DEADLINE_MS = 180_000;

type Databases = Readonly<Record<string, StoredContent>>;

interface Expected {
  readonly address: string;
  /** The time on the node's clock when it was killed. */
  readonly endMs: number;
  readonly databases: Databases;
  readonly restorePoints: readonly { cluster: string; entry: number; databases: Databases }[];
  readonly permissions?: ClusterPermissions;
  readonly frozen?: readonly string[];
  readonly quotas?: readonly Quota[];
  /** Whether `app.db` has the idempotency key "key", and the abandoned lock "job". */
  readonly hasKey?: boolean;
  readonly hasLock?: boolean;
}

const commandLine = new CommandLine({ after });

class Fixture {
  readonly root: string;
  readonly expected: Expected;
  /** Continues the clock of the release, so that nothing expires as the fixture ages. */
  readonly host = shiftedHost();
  /** The node's address in the cluster's configuration. */
  address: string;
  readonly #t: TestContext;
  /** Where the running node listens. */
  #bind = '';

  private constructor(t: TestContext, name: string) {
    this.#t = t;
    this.root = extractFixture(t, name);
    this.expected = JSON.parse(readFileSync(path.join(this.root, 'expected.json'), 'utf8')) as Expected;
    this.address = this.expected.address;
    this.host.advance(this.expected.endMs + MINUTE_MS - Date.now());
  }

  /** Encrypted connections bypass the host, so `start` cannot redirect them. A node with a secret moves to a free port instead. */
  static async extract(t: TestContext, name: string): Promise<Fixture> {
    const fixture = new Fixture(t, name);
    if (fixture.find('secret') === undefined) return fixture;
    fixture.address = `127.0.0.1:${await freePort()}`;
    const member = `1,${fixture.address},voter`;
    const { code, stderr } = await commandLine.run([
      'recover',
      '--dir',
      fixture.find('data')!,
      '--member',
      member,
      '--copy',
      '--yes',
    ]);
    assert.equal(code, 0, stderr);
    return fixture;
  }

  /** Returns the path of a file, or undefined if the fixture has none. */
  find(name: string): string | undefined {
    const file = path.join(this.root, name);
    return existsSync(file) ? file : undefined;
  }

  /** The stored address may be in use on this machine, so the node listens on a free port, and all its connections go there. */
  async start(directory: string, archive?: string): Promise<Node> {
    const secretFile = this.find('secret');
    const bind = (this.#bind = secretFile === undefined ? `127.0.0.1:${await freePort()}` : this.address);
    const { net } = this.host;
    const host: Host = {
      ...this.host,
      net: {
        listen: (address, accept) => net.listen(address, accept),
        connect: (_address, timeoutMs) => net.connect(bind, timeoutMs),
        flush: () => net.flush(),
      },
    };
    // `assertContent` connects without encryption.
    const plainTextUntil = secretFile === undefined ? undefined : new Date(host.clock.wallMs() + DAY_MS);
    return Node.start({ address: this.address, bind, directory, archive, secretFile, plainTextUntil, host });
  }

  async assertContent(node: Node, databases: Databases): Promise<void> {
    if (this.expected.permissions !== undefined) {
      await using db = await node.connect('main.db');
      await db.cluster.enforcePermissions(false);
    }
    for (const [name, content] of Object.entries(databases))
      assert.deepEqual(await readStoredContent(this.#bind, name), content, name);
  }

  /** Without `entry`, restores the newest entry. */
  async assertRestores(cluster: string, entry: number | undefined, databases: Databases): Promise<void> {
    const directory = path.join(temporaryDirectory(this.#t), 'restored');
    const secretFile = this.find('secret');
    const { code, stderr } = await commandLine.run([
      ...['restore', '--from', this.find('archive')!, '--cluster', cluster],
      ...['--dir', directory, '--address', this.address],
      ...(entry === undefined ? [] : ['--at', String(entry)]),
      ...(secretFile === undefined ? [] : ['--secret-file', secretFile]),
    ]);
    assert.equal(code, 0, stderr);
    await using node = await this.start(directory);
    await this.assertContent(node, databases);
  }

  async assertRestorePoints(): Promise<void> {
    assert.ok(this.expected.restorePoints.length > 1);
    for (const { cluster, entry, databases } of this.expected.restorePoints)
      await this.assertRestores(cluster, entry, databases);
  }
}

for (const name of [...WITHOUT_ARCHIVE, ...WITH_ARCHIVE]) {
  test(`a node opens the data directory of ${name}, and continues to write`, async t => {
    const fixture = await Fixture.extract(t, name);
    const { databases, permissions, frozen = [], quotas = [], hasKey, hasLock } = fixture.expected;
    const directory = fixture.find('data')!;
    {
      await using node = await fixture.start(directory);
      await using db = await node.connect('app.db');
      assert.deepEqual(await db.cluster.permissions(), permissions ?? { isOn: false, grants: [] });
      assert.deepEqual([await db.cluster.frozen(), await db.cluster.quotas()], [frozen, quotas]);
      await fixture.assertContent(node, databases);

      const migrations = fixture.find('migrations');
      if (migrations !== undefined) assert.deepEqual(await db.migrate(migrations), []);
      if (hasKey === true) assert.equal(await db.once('key', async () => -1), 42);
      if (hasLock === true) assert.equal(await db.lock('job', async () => 'taken', { leaseMs: 1000 }), 'taken');
      await db.exec('CREATE TABLE added (a); INSERT INTO added VALUES (1)');
    }
    await using node = await fixture.start(directory);
    const { 'app.db': _changed, ...unchanged } = databases;
    await fixture.assertContent(node, unchanged);
    await using db = await node.connect('app.db');
    assert.deepEqual(await db.sql`SELECT a FROM added`, [{ a: 1 }]);
  });
}

for (const name of WITH_ARCHIVE) {
  test(`the archive of ${name} restores every row, at the end and at earlier entries`, async t => {
    const fixture = await Fixture.extract(t, name);
    const { restorePoints, databases } = fixture.expected;
    await fixture.assertRestorePoints();
    await fixture.assertRestores(restorePoints.at(-1)!.cluster, undefined, databases);
  });
}

// The archive of 0.5.0 has the format marker.
for (const name of [...FORMAT_1, '0.5.0']) {
  test(`a node continues the archive of ${name}, and merging keeps its restore points`, async t => {
    const fixture = await Fixture.extract(t, name);
    const archive = fixture.find('archive')!;
    const points = fixture.expected.restorePoints;
    const { cluster, entry } = points.at(-1)!;
    const isMerged = (): boolean =>
      readdirSync(path.join(archive, cluster), { recursive: true, encoding: 'utf8' }).some(
        file => Number(/^merged.(\d+)-.*\.(?:log|late)$/.exec(file)?.[1]) >= entry,
      );
    {
      await using node = await fixture.start(fixture.find('data')!, archive);
      await using db = await node.connect('added.db');
      await db.exec('CREATE TABLE t (a)');
      const writeAndCheck = async (): Promise<boolean> => {
        fixture.host.advance(20_000);
        await db.exec('INSERT INTO t VALUES (1)');
        return isMerged();
      };
      await until(writeAndCheck, 'the chunks of the release are merged', MAINTENANCE_DEADLINE_MS);
      assert.equal((await db.cluster.verifyArchive()).defect, undefined);
    }
    await fixture.assertRestorePoints();

    const listed = await listClusters(archive);
    const { addresses, origin } = listed.find(found => found.cluster === cluster)!;
    assert.deepEqual(addresses, [fixture.address]);
    if (name === '0.3.0-restored')
      assert.deepEqual(origin, { kind: 'restored', cluster: points[0]!.cluster, entry: points[0]!.entry });
  });
}
