/**
 * Rolling upgrades from the last release, also with a witness, while clients of both versions write. One upgrade is
 * also rolled back under writes. `test/cli/run-upgrade.test.ts` covers upgrades under `run`.
 */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { administer, connect, type Client } from '../../../src/client/index.ts';
import { Child } from '../../support/child.ts';
import { witnessIs } from '../../support/cluster/witness.ts';
import { MAIN } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { lastReleaseDirectory, mainOf } from '../../support/builds/last-release.ts';
import { until } from '../../support/wait.ts';

const DEADLINE_MS = 60_000;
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
  const writers = clients.map((client, i) => new Writer(client, i === 0 ? 'this version' : 'the last release'));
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

test('a rolling upgrade from the last release and its rollback work under writes, and keep the archive restorable', async t => {
  const old = lastReleaseDirectory();
  const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  const members = addresses.map(address => new Member(t, address));
  const archive = ['--archive', temporaryDirectory(t)];
  const idArgs = (i: number): string[] => ['--id', String(i + 1), ...(i === 0 ? [] : ['--join', addresses[0]!])];
  const admin = administer({ servers: addresses, acquireTimeoutMs: DEADLINE_MS });
  const threeVoters = (): Promise<void> =>
    until(
      async () => {
        const servers = await admin.servers();
        return servers.length === 3 && servers.every(({ role }) => role === 'voter');
      },
      'three voters',
      DEADLINE_MS,
    );
  for (const [i, member] of members.entries()) await member.start(mainOf(old), ...idArgs(i), ...archive);
  await threeVoters();

  const { more, stop } = await startWriters(t, addresses, old);
  const restart = async (member: Member, main: string, args: readonly string[]): Promise<void> => {
    await member.stop();
    await more();
    await member.start(main, ...args, ...archive);
    await threeVoters();
    await more();
  };

  await more();
  for (const [i, member] of members.entries()) {
    await restart(member, MAIN, idArgs(i));
    await restart(member, MAIN, ['--join', addresses.join()]);
  }
  assert.equal((await admin.verifyArchive()).defect, undefined);
  for (const [i, member] of members.entries()) await restart(member, mainOf(old), idArgs(i));
  await stop();
  assert.equal((await admin.verifyArchive()).defect, undefined);
});

test('two voters with a witness are upgraded from the last release under load, and each version takes over from the other', async t => {
  const old = lastReleaseDirectory();
  const addresses = [await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  const [first, second] = addresses.map(address => new Member(t, address)) as [Member, Member];
  const args = ['--join', addresses.join(), '--witness', temporaryDirectory(t)];
  for (const member of [first, second]) await member.start(mainOf(old), ...args);
  const admin = administer({ servers: addresses, acquireTimeoutMs: DEADLINE_MS });
  await admin.bootstrap();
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
