/** Runs the commands and the routing code of docs/guides/tenants.md under concurrent writers. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { connectMany, DqliteError, type Client, type Databases } from '../../../src/client/index.ts';
import { CommandLine } from '../../support/cli/command-line.ts';
import { ServedCluster, TestCluster, type AnyCluster } from '../../support/cluster/cluster.ts';
import { ROOT } from '../../support/paths.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { until, within } from '../../support/wait.ts';

const GUIDE = readFileSync(path.join(ROOT, 'docs/guides/tenants.md'), 'utf8');
const TENANT = 'tenant-42';
const TABLE = 'CREATE TABLE IF NOT EXISTS written (id TEXT)';

type Write = (db: Client, id: string) => Promise<unknown>;

const WRITES: Readonly<Record<string, Write>> = {
  statement: (db, id) => db.sql`INSERT INTO written VALUES (${id})`,
  transaction: (db, id) => db.transaction(tx => tx.sql`INSERT INTO written VALUES (${id})`),
  optimistic: (db, id) => db.transaction(tx => tx.sql`INSERT INTO written VALUES (${id})`, { retries: 3 }),
  once: (db, id) => db.once(id, tx => tx.sql`INSERT INTO written VALUES (${id})`),
  // This one would bring a deleted database back.
  creating: (db, id) =>
    db.transaction(async tx => {
      await tx.exec(TABLE);
      await tx.sql`INSERT INTO written VALUES (${id})`;
    }),
};

/** Repeats a write with new IDs, and records the outcomes. */
class Writer {
  readonly acknowledged: string[] = [];
  readonly unknown: string[] = [];
  attempts = 0;
  isStopped = false;
  readonly finished: Promise<void>;

  constructor(name: string, write: (id: string) => Promise<unknown>) {
    this.finished = this.#run(name, write);
  }

  async #run(name: string, write: (id: string) => Promise<unknown>): Promise<void> {
    for (; !this.isStopped; this.attempts++) {
      const id = `${name} ${this.attempts}`;
      try {
        await write(id);
        this.acknowledged.push(id);
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        if (error.committed === 'unknown') this.unknown.push(id);
      }
      // Leaves CPU time for the commands.
      await setTimeout(5);
    }
  }
}

type WithTenant = (name: string, work: (db: Client) => Promise<unknown>) => Promise<unknown>;

/** Returns the guide's `withTenant`, with a cache of its own. */
async function routerOf(directory: Client, clusters: Record<'a' | 'b', Databases>): Promise<WithTenant> {
  const [code] = /const homes = [^`]*(?:`[^`\n]+`[^`]*)*/.exec(GUIDE)!;
  const source = `export default (directory, clusters) => { ${code}; return withTenant; }`;
  const module = (await import(`data:text/javascript,${encodeURIComponent(source)}`)) as {
    default: (directory: Client, clusters: object) => WithTenant;
  };
  return module.default(directory, clusters);
}

test('moving a tenant loses no write, while the old leader is killed and writers keep the old address', async t => {
  const [from, to] = await Promise.all([ServedCluster.start(t, 3), TestCluster.start(t, 1)]);
  const [directory, old, moved] = [await from.client('directory'), await from.client(TENANT), await to.client(TENANT)];
  await directory.exec(`CREATE TABLE placement (tenant, cluster); INSERT INTO placement VALUES ('${TENANT}', 'a')`);
  await old.exec(TABLE);
  const open = async ({ servers }: AnyCluster): Promise<Databases> => {
    const tenants = await connectMany({ servers, create: false, acquireTimeoutMs: 30_000 });
    t.after(() => tenants.close({ timeoutMs: 100 }));
    return tenants;
  };
  const clusters = { a: await open(from), b: await open(to) };
  // This instance is idle during the move, and learns of it only after the deletion.
  const sleeper = await routerOf(directory, clusters);
  await sleeper(TENANT, db => db.sql`SELECT * FROM written`);
  const watcher = await routerOf(directory, clusters);
  const watched = watcher(TENANT, async db => {
    for await (const rows of db.sql`SELECT id FROM written WHERE id = 'last'`.live()) if (rows.length > 0) return rows;
    return undefined;
  });
  const [stale, routed]: [Writer[], Writer[]] = [[], []];
  for (const [name, write] of Object.entries(WRITES)) {
    const withTenant = await routerOf(directory, clusters);
    stale.push(new Writer(`stale ${name}`, id => write(old, id)));
    routed.push(new Writer(`routed ${name}`, id => withTenant(TENANT, db => write(db, id))));
  }
  const writers = [...stale, ...routed];
  t.after(() => writers.forEach(writer => (writer.isStopped = true)));
  const advance = (some: Writer[], count: (writer: Writer) => number): Promise<void> => {
    const before = some.map(count);
    return until(() => some.every((writer, i) => count(writer) > before[i]! + 2), 'the writers continue', 60_000);
  };
  await advance(writers, ({ acknowledged }) => acknowledged.length);

  const [commandLine, cwd] = [new CommandLine(t), temporaryDirectory(t)];
  const addresses: Record<string, string> = {
    $OLD: from.servers.join(),
    $NEW: to.servers.join(),
    $DIRECTORY: from.servers.join(),
  };
  const commands = [...GUIDE.slice(GUIDE.indexOf('## Move a tenant')).matchAll(/^npx dqlite-node (.*)$/gm)];
  assert.equal(commands.length, 6);
  for (const [, command] of commands) {
    const args = [...command!.matchAll(/"([^"]*)"|\S+/g)].map(([word, quoted]) => quoted ?? addresses[word] ?? word);
    // The guide says to retry a step that fails. A busy machine can cause an election at any time.
    for (let attempt = 1; ; attempt++) {
      const { code, stderr } = await commandLine.run(args, { cwd });
      if (code === 0) break;
      assert.ok(attempt < 3, `${command}: ${stderr}`);
    }
    await advance(stale, ({ attempts }) => attempts);
    if (args.includes('freeze')) {
      const leader = await from.leader();
      await leader.server.kill();
      await from.restart(leader);
    }
    if (args.includes('sql')) await advance(routed, ({ acknowledged }) => acknowledged.length);
  }
  await advance(routed, ({ acknowledged }) => acknowledged.length);
  for (const writer of writers) writer.isStopped = true;
  await Promise.all(writers.map(({ finished }) => finished));

  const unknown = new Set(writers.flatMap(writer => writer.unknown));
  const stored = (await moved.sql<{ id: string }>`SELECT id FROM written`).map(({ id }) => id);
  assert.deepEqual(stored.filter(id => !unknown.has(id)).sort(), writers.flatMap(writer => writer.acknowledged).sort());
  assert.deepEqual(await sleeper(TENANT, db => db.sql`SELECT count(*) AS count FROM written`), [
    { count: stored.length },
  ]);
  assert.equal(new Set(stored).size, stored.length);
  await moved.exec("INSERT INTO written (id) VALUES ('last')");
  assert.deepEqual(await within(watched, 'the live query follows the tenant'), [{ id: 'last' }]);
  assert.deepEqual(await from.admin.frozen(), [TENANT]);
  assert.ok((await from.admin.databases()).every(({ name }) => name !== TENANT));
  await assert.rejects(old.exec(TABLE), { sqliteName: 'SQLITE_READONLY_FROZEN', committed: false, hint: /unfreeze/ });
});

test('freezing a database requires a response from every voter, because a silent voter may run C dqlite', async t => {
  const cluster = await TestCluster.start(t, 3);
  await (await cluster.client(TENANT)).exec(TABLE);
  const former = await cluster.leader();
  await former.stop();
  // The leader transfers leadership as it stops, and may have responded to its successor.
  const next = await cluster.leader();
  await next.stop();
  await next.start();
  await assert.rejects(cluster.admin.freeze(TENANT), new RegExp(`${former.address} has not responded`));
  assert.deepEqual(await cluster.admin.frozen(), []);
});

test('a transaction rolled back by a freeze fails with the freeze error and has no effect', async t => {
  const db = await (await TestCluster.start(t, 1)).client(TENANT);
  await db.exec(TABLE);
  for (const mode of ['immediate', 'deferred', 'concurrent'] as const) {
    for (const writesAgain of [false, true]) {
      const transaction = db.transaction(
        async tx => {
          await tx.sql`INSERT INTO written VALUES (1)`;
          await db.cluster.freeze(TENANT);
          if (writesAgain) await tx.sql`INSERT INTO written VALUES (2)`;
        },
        { mode },
      );
      await assert.rejects(transaction, { sqliteName: 'SQLITE_READONLY_FROZEN', committed: false }, mode);
      await db.cluster.unfreeze(TENANT);
    }
  }
  assert.deepEqual(await db.sql`SELECT id FROM written`, []);
});
