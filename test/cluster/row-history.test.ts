/** The history of a database: the archive's reader, `dqlite-node history`, and its HTTP routes. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { entryRows, openArchive, restore, spoolOf } from '../../src/admin/index.ts';
import { formatMerged } from '../../src/archive/format/names.ts';
import type { Archive } from '../../src/archive/index.ts';
import { mergeSlices } from '../../src/archive/read/merge-slices.ts';
import type { Client } from '../../src/client/index.ts';
import { nodeHost } from '../../src/host/index.ts';
import { listHistory, openPast, type HistoryEntry } from '../../src/point-in-time/index.ts';
import { streamOf } from '../../src/simulation/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { freshSeed } from '../support/fresh-seed.ts';
import { ask } from '../support/http/http.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const lastEntry = async (db: Client): Promise<number> => Number((await db.token()).split('-')[1]);

/** Replaces all chunks by merged objects, as a node does after some minutes. */
async function mergeAll(archive: Archive): Promise<void> {
  const { reader, timeline, lastIndex } = await archive.logAt(undefined);
  const chain = await reader.chain(timeline, 1, lastIndex);
  for await (const { name, bytes } of mergeSlices(reader, chain, undefined)) {
    await reader.objects.write(timeline.merged.path + formatMerged({ ...name, node: 1n, writtenMs: 1 }), bytes);
  }
  await reader.objects.remove(chain.map(({ object }) => object.path));
}

test('the steps after any entry lead from its rows to those of each later commit', async t => {
  const seed = freshSeed();
  t.diagnostic(`seed ${seed}`);
  const [random, to] = [streamOf(seed, 'row history'), temporaryDirectory(t)];
  const cluster = await TestCluster.start(t, 1, { archive: to, engine: { divideBytes: 32 * 1024 } });
  const [db, other] = [await cluster.client('app'), await cluster.client('other')];
  await other.exec('CREATE TABLE noise (n)');
  const states = new Map([[await lastEntry(db), new Map<unknown, string>()]]);
  const some = (): string => `id % 7 = ${random.below(7)}`;
  const statements = [
    () => `INSERT INTO t (body) SELECT hex(randomblob(${random.pick([4, 900, 9000])})) FROM json_each('[1,2,3,4,5,6]')`,
    () => `UPDATE t SET body = lower(body) || 'X' WHERE ${some()}`,
    () => `DELETE FROM t WHERE ${some()}`,
    () => random.pick(['VACUUM', `UPDATE t SET body = substr(body, 2) || '${random.below(10)}'`]),
  ];
  const script = ['CREATE TABLE t (id INTEGER PRIMARY KEY, body)', 'INSERT INTO t VALUES (1, hex(zeroblob(90000)))'];
  for (const sql of [...script, ...Array.from({ length: 40 }, () => random.pick(statements)())]) {
    await db.exec(sql);
    const rows = await db.query<{ id: number; body: string }>('SELECT * FROM t');
    states.set(await lastEntry(db), new Map(rows.map(({ id, body }) => [id, body])));
    await other.exec('INSERT INTO noise VALUES (1)');
  }
  const [entries, history] = [[...states.keys()], [] as HistoryEntry[]];
  for await (const entry of listHistory({ servers: cluster.servers }, 'app')) history.unshift(entry);
  await cluster.members[0]!.node.close();
  const archive = await openArchive({ host: nodeHost(), place: { to }, cluster: undefined, secrets: [] });
  const spool = spoolOf(nodeHost(), { directory: to });

  const follow = async (after: number, beforeStep: () => Promise<void> = async () => {}): Promise<void> => {
    const rows = new Map(states.get(entries.findLast(entry => entry <= after)!));
    const seen: number[] = [];
    for await (const step of archive.stepsAfter(after, 'app', spool)) {
      await beforeStep();
      const counts = { table: 't', inserted: 0, updated: 0, deleted: 0 };
      for await (const { key, before, after: row } of entryRows(step, undefined)) {
        assert.equal(before?.['body'], rows.get(key['id']));
        if (row === undefined) rows.delete(key['id']);
        else rows.set(key['id'], row['body'] as string);
        counts[row === undefined ? 'deleted' : before === undefined ? 'inserted' : 'updated']++;
      }
      assert.deepEqual(rows, states.get(step.entry), `entry ${step.entry}, after ${after}`);
      const { tables } = history.find(({ entry }) => entry === step.entry)!;
      assert.deepEqual(tables, counts.inserted + counts.updated + counts.deleted === 0 ? [] : [counts]);
      seen.push(step.entry);
    }
    assert.deepEqual(
      seen,
      history.map(({ entry }) => entry).filter(entry => entry > after),
    );
  };
  // The second start is inside the transaction that inserts the large row.
  const starts = [entries[0]!, entries[2]! - 1, random.pick(entries), random.pick(entries.slice(1)) - 1];
  assert.ok(entries[2]! - entries[1]! > 3, 'a transaction has several parts');
  for (const after of starts) await follow(after);
  let merged: Promise<void> | undefined;
  await follow(starts[2]!, () => (merged ??= mergeAll(archive)));
  await (merged ?? mergeAll(archive));
  for (const after of starts) await follow(after);
  await assert.rejects(archive.stepsAfter(10 ** 6, 'app', spool).next(), { code: 'CONFIGURATION' });
});

test('history lists commits and their rows, on the command line and over HTTP', async t => {
  const { dqliteNode } = new CommandLine(t);
  const cluster = await TestCluster.start(t, 1, { archive: temporaryDirectory(t), http: { address: '127.0.0.1:0' } });
  const db = await cluster.client('app');
  await db.exec(`BEGIN; CREATE TABLE ticket (code TEXT PRIMARY KEY, status, size); CREATE TABLE visit (n);
    CREATE VIRTUAL TABLE search USING fts5(body);
    INSERT INTO ticket VALUES ('a', 'open', 9007199254740993), ('b', 'open', x'00ff'); COMMIT`);
  const created = await lastEntry(db);
  await db.exec(
    `BEGIN; REPLACE INTO ticket SELECT code, 'closed', size FROM ticket; INSERT INTO search VALUES ('x'); COMMIT`,
  );
  const accident = await lastEntry(db);
  // More than one window.
  for (let n = 0; n < 300; n++) await db.sql`INSERT INTO visit VALUES (${n})`;
  const newest = await lastEntry(db);
  const run = async (command: string, ...args: unknown[]): Promise<string> => {
    const { stdout, stderr } = await dqliteNode(command, '-s', cluster.servers[0]!, 'app', ...args.map(String));
    return (stderr + stdout).replaceAll(/, \d{4}-[\d\-T:.]+Z/g, '').trim();
  };

  const first = `entry ${created}: ticket: 2 inserted; created, altered or dropped:`;
  assert.equal(
    await run('history', '--min-rows', 2),
    `entry ${accident}: ticket: 2 updated; search: changed\n${first} ticket, visit, search`,
  );
  assert.equal(await run('history', '--table', 'TICKET'), `entry ${accident}: ticket: 2 updated\n${first} ticket`);
  assert.equal(
    await run('history', '--limit', 1),
    `entry ${newest}: visit: 1 inserted\nFor earlier commits, add --until ${newest - 1}.`,
  );
  assert.equal((await run('history', '--json', '--since', accident)).split('\n').length, 301);
  assert.equal(
    await run('history', '--entry', accident),
    ['a', 'b'].map(code => `update ticket (code '${code}'): status 'open' -> 'closed'`).join('\n'),
  );
  assert.match(
    await run('history', '--table', 'tickets'),
    /^app has no table "tickets".*\n.*no matching commits to app$/,
  );
  assert.match(await run('history', '--entry', 1), /entry 1 did not change the database "app"/);
  assert.match(await run('history', '--entry', 1, '--since', '1h'), /--entry cannot be combined/);
  assert.match(
    await run('undo', '--find', '--table', 'ticket'),
    new RegExp(`first:\n  entry ${accident}: .*2 updated\n`),
  );

  const past = async (body: object): Promise<Record<string, unknown>> => {
    const { text } = await ask(cluster.members[0]!.node.httpAddress!, '/app/past', {
      ...{ method: 'POST', body: JSON.stringify(body) },
      headers: { 'content-type': 'application/json' },
    });
    const last = JSON.parse(text.trim().split('\n').at(-1)!) as Record<string, Record<string, unknown>>;
    return last['result'] ?? last;
  };
  const listed: number[] = [];
  for (let before: unknown = undefined; before !== null;) {
    const { entries, next } = await past({ do: 'history', limit: 140, before });
    listed.push(...(entries as HistoryEntry[]).map(({ entry }) => entry));
    before = next;
  }
  assert.deepEqual([listed.length, new Set(listed).size, listed[0], listed.at(-1)], [302, 302, newest, created]);
  const row = { table: 'ticket', kind: 'insert', before: null };
  assert.deepEqual(await past({ do: 'rows', entry: created, limit: 1 }), {
    ...{ entry: created, next: 1 },
    rows: [{ ...row, key: { code: 'a' }, after: { code: 'a', status: 'open', size: { integer: '9007199254740993' } } }],
  });
  assert.deepEqual(await past({ do: 'rows', entry: created, offset: 1 }), {
    ...{ entry: created, next: null },
    rows: [{ ...row, key: { code: 'b' }, after: { code: 'b', status: 'open', size: { base64: 'AP8=' } } }],
  });
  assert.equal((await past({ do: 'history', limit: 501 }))['message'], '"limit" must be at most 500');
});

test('a restore point is opened without reading large chunks, unless their indexes are damaged', async t => {
  const to = temporaryDirectory(t);
  const cluster = await TestCluster.start(t, 1, { archive: to, engine: { divideBytes: 2 * 1024 * 1024 } });
  const db = await cluster.client('app');
  await db.exec(`CREATE TABLE file (data); CREATE TABLE small (a); INSERT INTO small VALUES (7);
    INSERT INTO file WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 3000) SELECT randomblob(4000) FROM n;
    DELETE FROM file WHERE rowid <= 100; VACUUM`);
  const sum = 'SELECT sum(unicode(hex(substr(data, 3000)))) AS sum, (SELECT a FROM small) AS a FROM file';
  const [expected, at] = [await db.query(sum), await lastEntry(db)];
  const check = async (): Promise<void> => {
    const past = await openPast({ servers: cluster.servers, at });
    const then = past.connect('app');
    assert.deepEqual(await then.query(sum).finally(() => then.close().then(() => past.close())), expected);
  };
  await check();
  const archive = await openArchive({ host: nodeHost(), place: { to }, cluster: undefined, secrets: [] });
  const fetches = t.mock.method(archive.reader, 'fetch');
  (await restore(nodeHost(), archive, at, { directory: to })).pages.close();
  const sizes = await Promise.all(fetches.mock.calls.map(async ({ result }) => (await result!).bytes.length));
  const total = sizes.reduce((all, size) => all + size, 0);
  assert.ok(total < 5 * 1024 * 1024, `${total} of 24 million bytes were read`);
  const indexes = await (await archive.logAt(at)).timeline.chunkIndexes.from(0);
  for (const { path, size } of indexes) writeFileSync(`${to}/${path}`, new Uint8Array(size));
  await check();
});

test('a historical query waits for its thread to start, even beyond the connect timeout', async t => {
  const cluster = await TestCluster.start(t, 1, { archive: temporaryDirectory(t) });
  const db = await cluster.client('app');
  await db.exec('CREATE TABLE t (a)');
  const past = await openPast({ servers: cluster.servers, at: await lastEntry(db) });
  t.after(() => past.close());
  const { host, servers } = past.access('app');
  await assert.doesNotReject(host.net.connect(servers[0]!, 1));
});
