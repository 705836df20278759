/** Rolling upgrades from the first and the last release, while clients of both versions write. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { administer, connect, type Client } from '../../../src/client/index.ts';
import { clusterStatus, type ClusterStatus } from '../../../src/client/cluster/index.ts';
import { createSecret, createClientHost, nodejsHost } from '../../../src/base/host/index.ts';
import { Child } from '../../support/child.ts';
import { witnessIs } from '../../support/cluster/witness.ts';
import { MAIN } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import {
  LAST_RELEASE,
  mainOf,
  releaseFolder,
  releaseOf,
  version010,
  versionWithoutRights,
} from '../../support/builds/earlier-versions.ts';
import { until } from '../../support/wait.ts';
import { fullTest, gateTestIf } from '../../support/gate.ts';

const DEADLINE_MS = 60_000;
const TABLE_OF_3000 = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000) SELECT i FROM n';
const isVoter = ({ role }: { readonly role: string }): boolean => role === 'voter';
/** Writes of each client between two steps. */
const WRITES = 20;

class Member {
  readonly #scope: Scope;
  readonly address: string;
  readonly directory: string;
  #child: Child | undefined = undefined;

  constructor(scope: Scope, address: string) {
    this.#scope = scope;
    this.address = address;
    this.directory = path.join(temporaryDirectory(scope), 'data');
  }

  async start(main: string, ...args: readonly string[]): Promise<void> {
    const common = ['--address', this.address, '--dir', this.directory];
    this.#child = new Child(this.#scope, process.execPath, [main, 'serve', ...common, ...args]);
    await this.#child.line(/^ready /, DEADLINE_MS);
  }

  async stop(): Promise<void> {
    this.#child!.signal('SIGTERM');
    assert.deepEqual(await this.#child!.end(DEADLINE_MS), { code: 0, signal: null }, this.#child!.stderr);
  }

  async kill(): Promise<void> {
    this.#child!.signal('SIGKILL');
    await this.#child!.end(DEADLINE_MS);
  }
}

/** Writes consecutive numbers, and records every error. */
class Writer {
  readonly #client: Client;
  readonly #name: string;
  readonly errors: string[] = [];
  count = 0;
  #isStopping = false;
  readonly #finished: Promise<void>;

  constructor(client: Client, name: string) {
    this.#client = client;
    this.#name = name;
    this.#finished = this.#write();
  }

  async #write(): Promise<void> {
    while (!this.#isStopping) {
      try {
        await this.#client.exec('INSERT INTO written VALUES (?, ?)', [this.#name, this.count]);
        this.count++;
      } catch (error) {
        this.errors.push(String(error));
        if (this.errors.length > 10) return;
      }
    }
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#finished;
    const [row] = await this.#client.sql<{ n: number }>`
      SELECT count(DISTINCT number) AS n FROM written WHERE writer = ${this.#name}`;
    assert.deepEqual([this.errors, row!.n], [[], this.count], `${this.#name}: errors, and rows that are there`);
  }
}

/** Starts a client of each version. `more` waits for further writes of both, and `stop` checks them all. */
async function startWriters(t: TestContext, addresses: string[], old: string) {
  const options = { servers: addresses, database: 'x.db', acquireTimeoutMs: DEADLINE_MS };
  const oldPackage = (await import(pathToFileURL(path.join(old, 'dist/src/client/index.js')).href)) as {
    connect: typeof connect;
  };
  const clients = await Promise.all([connect(options), oldPackage.connect(options)]);
  t.after(() => Promise.all(clients.map(client => client.close({ timeoutMs: 100 }))));
  await clients[0].exec('DROP TABLE IF EXISTS written; CREATE TABLE written (writer TEXT, number INTEGER)');
  const writers = clients.map((client, i) => new Writer(client, i === 0 ? 'this version' : 'the earlier version'));
  const more = async (): Promise<void> => {
    const wanted = writers.map(({ count }) => count + WRITES);
    const isDone = (): boolean => writers.every(({ count, errors }, i) => count >= wanted[i]! || errors.length > 0);
    await until(isDone, 'both clients write on', DEADLINE_MS);
  };
  const stop = async (): Promise<void> => {
    for (const writer of writers) await writer.stop();
  };
  return { more, stop };
}

for (const release of [releaseOf('0.1.0'), LAST_RELEASE]) {
  const releaseTest = gateTestIf(release === LAST_RELEASE);
  releaseTest(
    `a rolling upgrade from version ${release.version} works under load, and a member can be downgraded`,
    async t => {
      const old = releaseFolder(release);
      const oldMain = mainOf(old);
      const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
      const members = addresses.map(address => new Member(t, address));
      const oldArgs = (i: number): string[] => ['--id', String(i + 1), ...(i === 0 ? [] : ['--join', addresses[0]!])];
      const admin = administer({ servers: addresses, acquireTimeoutMs: DEADLINE_MS });
      const whole = (): Promise<void> =>
        until(
          async () => {
            const servers = await admin.servers();
            return servers.length === 3 && servers.every(({ role }) => role === 'voter');
          },
          'three voters',
          DEADLINE_MS,
        );
      for (const [i, member] of members.entries()) await member.start(oldMain, ...oldArgs(i));
      await whole();

      const { more, stop } = await startWriters(t, addresses, old);

      await more();
      for (const [i, member] of members.entries()) {
        for (const args of [oldArgs(i), ['--join', addresses.join(',')]]) {
          await member.stop();
          await more();
          await member.start(MAIN, ...args);
          await whole();
          await more();
        }
      }
      // Downgrade, as after an unrelated problem with the new version.
      await members[2]!.stop();
      await members[2]!.start(oldMain, ...oldArgs(2));
      await members[1]!.stop();
      await more();
      await stop();
    },
  );
}

test('two voters with a witness are upgraded from the last release under load, and each version takes over from the other', async t => {
  const old = releaseFolder(LAST_RELEASE);
  const addresses = [await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  const [first, second] = addresses.map(address => new Member(t, address)) as [Member, Member];
  const args = ['--join', addresses.join(), '--witness', temporaryDirectory(t)];
  for (const member of [first, second]) await member.start(mainOf(old), ...args);
  const admin = administer({ servers: addresses, acquireTimeoutMs: DEADLINE_MS });
  await admin.found();
  await witnessIs(addresses, 'protected');

  const upgrade = async (member: Member): Promise<void> => {
    const { more, stop } = await startWriters(t, addresses, old);
    await more();
    await member.stop();
    await more();
    await member.start(MAIN, ...args);
    await witnessIs(addresses, 'protected');
    await more();
    await stop();
  };
  const crashAsLeader = async (member: Member, main: string): Promise<void> => {
    const { id } = (await admin.servers()).find(({ address }) => address === member.address)!;
    if ((await admin.leader()).id !== id) await admin.transfer(id);
    await witnessIs(addresses, 'protected');
    await member.kill();
    await using db = await connect({ servers: addresses, database: 'crashes.db', acquireTimeoutMs: DEADLINE_MS });
    await db.exec('CREATE TABLE IF NOT EXISTS crashed (address)');
    await db.sql`INSERT INTO crashed VALUES (${member.address})`;
    await member.start(main, ...args);
    await witnessIs(addresses, 'protected');
  };

  await upgrade(first);
  await crashAsLeader(first, MAIN);
  await crashAsLeader(second, mainOf(old));
  await upgrade(second);
  await using db = await connect({ servers: addresses, database: 'crashes.db' });
  assert.deepEqual(
    await db.sql`SELECT address FROM crashed`,
    addresses.map(address => ({ address })),
  );
});

fullTest('with a member that cannot enforce permissions, enabling them fails or status reports the risk', async t => {
  const old = versionWithoutRights();
  if (old === undefined) return t.skip('this copy of the repository does not have the commit');
  const oldMain = mainOf(old);
  const secretFile = path.join(temporaryDirectory(t), 'cluster.secret');
  const secret = createSecret();
  writeFileSync(secretFile, secret);
  const addresses = [await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  const [first, second] = addresses.map(address => new Member(t, address)) as [Member, Member];
  const args = ['--secret-file', secretFile, '--join', addresses.join()];
  const token = 'correct-horse-battery';
  const tokenFile = `${secretFile}.token`;
  writeFileSync(tokenFile, token);
  const httpAddress = `127.0.0.1:${await freePort()}`;
  const http = ['--http', httpAddress, '--http-token-file', tokenFile];
  // Only the first of two members is a voter, so it is always the leader.
  await first.start(MAIN, ...args);
  await second.start(oldMain, ...args);
  const admin = administer({ servers: [first.address], secret, acquireTimeoutMs: DEADLINE_MS });
  await admin.found();
  await until(async () => (await admin.servers()).length === 2, 'two members', DEADLINE_MS);
  const statusOf = async (): Promise<ClusterStatus> =>
    clusterStatus(createClientHost(nodejsHost(), { secret }), addresses);
  const obstacle = new RegExp(`${second.address} does not enforce them, because it runs C dqlite or an older version`);
  await assert.rejects(admin.enforceRights(true), obstacle);
  assert.match((await statusOf()).rights.obstacles.join(), obstacle);

  await second.stop();
  await second.start(MAIN, ...args);
  await until(async () => (await statusOf()).rights.obstacles.length === 0, 'both check rights', DEADLINE_MS);
  await (await connect({ servers: addresses, secret, database: 'app' })).close();
  await admin.grant({ client: 'shared', right: 'read', database: 'app' });
  await admin.enforceRights(true);
  await second.stop();
  await second.start(oldMain, ...args, ...http);
  await until(async () => obstacle.test((await statusOf()).problems.join('\n')), 'the status warns', DEADLINE_MS);
  // The old follower does not identify the client whose request it forwards, so that client gets the default permissions: none.
  const query = (): Promise<Response> =>
    fetch(`http://${httpAddress}/app/query`, {
      method: 'POST',
      body: '{"sql":"SELECT 1"}',
      headers: { authorization: `Bearer ${token}` },
    });
  await until(async () => (await query()).status === 403, 'it is refused', DEADLINE_MS);
});

fullTest('version 0.1.0 gets a snapshot instead of the parts of large transactions', async t => {
  const old = version010();
  if (old === undefined) return t.skip('this copy of the repository does not have the commit of version 0.1.0');
  const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  const members = addresses.map(address => new Member(t, address));
  const args = (i: number): string[] => ['--id', String(i + 1), ...(i === 0 ? [] : ['--join', addresses[0]!])];
  for (const [i, member] of members.entries()) await member.start(MAIN, ...args(i));
  const db = await connect({ servers: addresses, database: 'x.db', acquireTimeoutMs: DEADLINE_MS });
  t.after(() => db.close({ timeoutMs: 100 }));
  const isWhole = async (): Promise<boolean> => (await db.cluster.servers()).filter(isVoter).length === 3;
  await until(isWhole, 'three voters', DEADLINE_MS);
  await db.exec('CREATE TABLE t (b)');
  // More than the maximum entry size of 8 MiB.
  const write = (): Promise<unknown> => db.exec(`INSERT INTO t SELECT zeroblob(4000) FROM (${TABLE_OF_3000})`);
  await write();
  await members[2]!.stop();
  await write();
  await members[2]!.start(mainOf(old), ...args(2));
  // While a member runs that version, transactions of this size are replicated as one entry.
  await write();
  // It can become the leader once it has caught up.
  const leads = (): Promise<boolean> =>
    db.cluster.transfer(3n).then(
      () => true,
      () => false,
    );
  await until(leads, 'version 0.1.0 leads', DEADLINE_MS);
  assert.deepEqual(await db.sql`SELECT count(*) AS n FROM t`, [{ n: 9000 }]);
});
