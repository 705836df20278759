/** The history of a database: the archive's reader, `dqlite-node history`, and its HTTP routes. */

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { test, type TestContext } from 'node:test';
import { mergeSlices } from '../../src/recovery/archive/maintenance/merger.ts';
import {
  entryRows,
  withNumbers,
  openArchive,
  openRestoredState,
  createSpoolOptions,
} from '../../src/recovery/index.ts';
import { decodeIndex, encodeIndex } from '../../src/recovery/archive/format/merged-index.ts';
import { formatMergedName, parseChunkName } from '../../src/recovery/archive/format/names.ts';
import type { Archive } from '../../src/recovery/archive/index.ts';
import { ArchiveReader } from '../../src/recovery/archive/read/reader.ts';
import { MERGE_DELAY_MS, SHORTEST_PERIOD_MS } from '../../src/recovery/archive/maintenance/merge-plan.ts';
import type { Client } from '../../src/client/index.ts';
import { nodejsHost, pack, unpack } from '../../src/base/host/index.ts';
import { Node } from '../../src/node/index.ts';
import {
  listChanges,
  listHistory,
  openEntry,
  openPast,
  type HistoryEntry,
} from '../../src/recovery/point-in-time/index.ts';
import { historyWindows } from '../../src/recovery/point-in-time/internal.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { shiftedHost } from '../support/faults/shifted-clock.ts';
import { FIRST_SEED } from '../support/seeds.ts';
import { ask } from '../support/http/http.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { fullTest } from '../support/gate.ts';

const lastEntry = async (db: Client): Promise<number> => Number((await db.token()).split(/[-_]/)[1]);

/** Replaces all chunks by merged objects, as a node does after some minutes. */
async function mergeAll(archive: Archive): Promise<void> {
  const { reader, timeline, lastIndex } = await archive.logAt(undefined);
  const chain = await reader.listChain(timeline, 1, lastIndex);
  for await (const { name, bytes } of mergeSlices(reader, chain, undefined)) {
    await reader.objects.write(timeline.merged.path + formatMergedName({ ...name, node: 1n, writtenMs: 1 }), bytes);
  }
  await reader.objects.remove(chain.map(({ object }) => object.path));
}

fullTest(
  'the history for a database name pattern matches the history of each database, despite multi-part commits, forks and deletions',
  async t => {
    const [random, to] = [randomStreamFor(1, 'many histories'), temporaryDirectory(t)];
    const cluster = await TestCluster.start(t, 1, { archive: to, engine: { divideBytes: 32 * 1024 } });
    const [{ servers }, commandLine] = [cluster, new CommandLine(t)];
    const names = ['tenant-0', 'tenant-1', 'tenant-2', 'tenant-copy-0', 'tenant-copy-1'];
    const clients = await Promise.all([...names.slice(0, 3), 'other'].map(name => cluster.client(name)));
    const statements = [
      'INSERT INTO t VALUES (randomblob(200000))',
      'INSERT INTO t VALUES (1), (2)',
      'UPDATE t SET body = randomblob(length(body))',
      'DELETE FROM t WHERE rowid % 2',
    ];
    await Promise.all(clients.map(db => db.exec('CREATE TABLE t (body)')));
    for (const copy of names.slice(3)) {
      const writes = clients.map(async db => {
        for (let i = 0; i < 6; i++) await db.exec(random.pick(statements));
      });
      assert.equal((await commandLine.run(['fork', '-s', servers.join(), 'tenant-0', '--as', copy])).code, 0);
      await Promise.all(writes);
      clients.push(await cluster.client(copy));
    }
    await clients[1]!.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT');
    const last = await lastEntry(clients[0]!);
    const expected: HistoryEntry[] = [];
    for (const database of names)
      for await (const entry of listHistory({ servers }, database)) expected.push({ database, ...entry });
    expected.sort((a, b) => b.entry - a.entry);
    const { stdout } = await commandLine.run(['history', '-s', servers.join(), '--match', 'tenant-?', '--limit', '1']);
    assert.match(stdout, new RegExp(`^entry ${last}, .*, tenant-1: .*\\nFor earlier commits`));
    await cluster.members[0]!.node.close();
    for (const isMerged of [false, true]) {
      if (isMerged)
        await mergeAll(await openArchive({ host: nodejsHost(), place: { to }, cluster: undefined, secrets: [] }));
      for (const since of [0, random.below(last), random.below(last)]) {
        const found: HistoryEntry[] = [];
        for await (const entry of listHistory({ archive: to, at: last }, { match: 'tenant-*' }, { since }))
          found.push(entry);
        assert.deepEqual(
          found,
          expected.filter(({ entry }) => entry >= since),
        );
      }
    }
  },
);

test('replaying row changes from any entry reproduces the rows of each later commit', async t => {
  const seed = FIRST_SEED;
  t.diagnostic(`seed ${seed}`);
  const [random, to] = [randomStreamFor(seed, 'row history'), temporaryDirectory(t)];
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
  const archive = await openArchive({ host: nodejsHost(), place: { to }, cluster: undefined, secrets: [] });
  const spool = createSpoolOptions(nodejsHost(), { directory: to });

  const follow = async (after: number, beforeStep: () => Promise<void> = async () => {}): Promise<void> => {
    const rows = new Map(states.get(entries.findLast(entry => entry <= after)!));
    const seen: number[] = [];
    for await (const step of archive.commitsAfter(after, 'app', spool)) {
      await beforeStep();
      const counts = { table: 't', inserted: 0, updated: 0, deleted: 0 };
      for await (const stored of entryRows(step, undefined)) {
        const { key, before, after: row } = withNumbers(stored);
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
  await assert.rejects(archive.commitsAfter(10 ** 6, 'app', spool).next(), { code: 'CONFIGURATION' });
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
  assert.equal(
    await run('history', '--table', 'TICKET'),
    `entry ${accident}: ticket: 2 updated; also changed: search\n${first} ticket; also changed: search`,
  );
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
    new RegExp(`first:\n  entry ${accident}: .*2 updated; also changed: search\n`),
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

test('opening a restore point does not read large log chunks, unless their indexes are damaged', async t => {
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
  const archive = await openArchive({ host: nodejsHost(), place: { to }, cluster: undefined, secrets: [] });
  const fetches = t.mock.method(archive.reader, 'fetch');
  (await openRestoredState(nodejsHost(), archive, at, { directory: to })).pages.close();
  const sizes = await Promise.all(fetches.mock.calls.map(async ({ result }) => (await result!).bytes.length));
  const total = sizes.reduce((all, size) => all + size, 0);
  assert.ok(total < 5 * 1024 * 1024, `${total} of 24 million bytes were read`);
  const indexes = await (await archive.logAt(at)).timeline.chunkIndexes.listFrom(0);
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

const MIB = 1024 * 1024;

interface UnmergedNode extends AsyncDisposable {
  readonly to: string;
  readonly db: Client;
  readonly options: { servers: string[] };
  readonly commit: (sql: string) => Promise<number>;
}

async function startUnmerged(t: TestContext): Promise<UnmergedNode> {
  const to = temporaryDirectory(t);
  // Begin just after a round of merging, so that the node does not replace chunks during the test.
  const host = shiftedHost();
  host.advance(SHORTEST_PERIOD_MS + MERGE_DELAY_MS - (Date.now() % SHORTEST_PERIOD_MS));
  const address = `127.0.0.1:${await freePort()}`;
  const node = await Node.start({
    address,
    directory: temporaryDirectory(t),
    archive: to,
    host,
    engine: { divideBytes: 2 * MIB },
  });
  const db = await node.connect('app');
  /** Waits for the archive, so that the next commit begins a new chunk. */
  const commit = async (sql: string): Promise<number> => {
    await db.exec(sql);
    const at = await lastEntry(db);
    const isArchived = (): boolean =>
      readdirSync(to, { recursive: true, encoding: 'utf8' }).some(
        path => (parseChunkName(path.split('/log/')[1] ?? '')?.last ?? 0) >= at,
      );
    await until(isArchived, `entry ${at} in the archive`, 180_000);
    return at;
  };
  const close = (): Promise<void> => db.close().finally(() => node.close());
  return { to, db, options: { servers: [address] }, commit, [Symbol.asyncDispose]: close };
}

test('history and undo of the commits around a VACUUM do not read its pages', async t => {
  await using node = await startUnmerged(t);
  const { to, options, commit } = node;
  const update = (id: number): Promise<number> =>
    commit(`BEGIN; UPDATE small SET a = 1 WHERE id = ${id}; PRAGMA user_version = ${id}; COMMIT`);
  await commit(`CREATE TABLE small (id INTEGER PRIMARY KEY, a); INSERT INTO small VALUES (1, 0), (2, 0), (3, 0), (4, 0);
    CREATE TABLE file (id INTEGER PRIMARY KEY, data);
    INSERT INTO file WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 5000) SELECT i, randomblob(4000) FROM n;
    DELETE FROM file WHERE id <= 10`);
  const [, before, vacuum] = [await update(1), await update(2), await commit('VACUUM')];
  const [, after] = [await update(3), await update(4)];
  await commit('UPDATE file SET data = 0 WHERE id = 5000');

  const fetches = t.mock.method(ArchiveReader.prototype, 'fetch');
  const check = async (maxBytes: number, read: () => Promise<unknown>, expected: unknown): Promise<void> => {
    fetches.mock.resetCalls();
    assert.deepEqual(await read(), expected);
    // Timing decides how many pages end up in small chunks, which have no index.
    const counted = fetches.mock.calls.filter(({ arguments: [path] }) =>
      existsSync(`${to}/${path.replace('/log/', '/log-index/')}`),
    );
    // It also decides how large the chunk is that several lookups share, so each range counts once.
    const distinct = new Map(counted.map(call => [JSON.stringify(call.arguments), call.result!]));
    const total = (await Promise.all(distinct.values())).reduce((sum, { bytes }) => sum + bytes.length, 0);
    assert.ok(total < maxBytes, `${total} bytes were read by ${String(read)}`);
  };
  const changes = async (): Promise<unknown[]> => {
    const all = [];
    for await (const change of listChanges(options, 'app')) all.push(change);
    return all;
  };
  const history = async (since: number, at: number, tables?: string[]): Promise<number[]> => {
    const entries = [];
    for await (const { entry } of listHistory({ ...options, at }, 'app', { since, tables })) entries.push(entry);
    return entries;
  };
  const revert = async (entry: number): Promise<unknown> => {
    const opened = await openEntry(options, 'app', entry);
    const { differences } = await opened.preview().finally(() => opened.close());
    return differences.map(({ table, changed }) => [table, changed]);
  };
  const undo = async (table: string): Promise<unknown> => {
    const past = await openPast({ ...options, at: before });
    const { differences } = await past.preview('app', { tables: [table] }).finally(() => past.close());
    return differences.map(({ added, removed, changed }) => [added, removed, changed]);
  };
  const listed = await changes();
  // The VACUUM has 20 MiB, and so has the state before it.
  const checkAll = async (nearBytes: number, acrossBytes: number): Promise<void> => {
    await check(nearBytes, changes, listed);
    await check(nearBytes, () => history(after, after), [after]);
    await check(nearBytes, () => history(before, before), [before]);
    await check(nearBytes, () => revert(after), [['small', 1]]);
    await check(acrossBytes, () => revert(before), [['small', 1]]);
    await check(acrossBytes, () => undo('small'), [[0, 0, 2]]);
    await check(30 * MIB, () => history(vacuum, vacuum, ['small']), []);
  };
  await checkAll(MIB / 4, 11 * MIB);
  assert.deepEqual(await undo('file'), [[0, 0, 1]]);

  const shares: number[] = [];
  const windows = [];
  for await (const window of historyWindows(options, 'app', { since: vacuum }, share => void shares.push(share))) {
    windows.push([window.nextLarge?.entry, window.entries.map(({ tables }) => tables.length)]);
  }
  assert.deepEqual(windows, [
    [vacuum, [1, 1, 1]],
    [undefined, [0]],
  ]);
  assert.ok(shares.length > 100 && shares.at(-1)! > 0.9, 'the comparison reports its progress');

  const archive = await openArchive({ host: nodejsHost(), place: { to }, cluster: undefined, secrets: [] });
  const indexes = await (await archive.logAt(undefined)).timeline.chunkIndexes.listFrom(0);
  const chunk = `${to}/${indexes.at(-2)!.path.replace('log-index', 'log')}`;
  const intact = readFileSync(chunk);
  writeFileSync(chunk, new Uint8Array(intact.length));
  assert.deepEqual(await undo('file'), [[0, 0, 1]], 'a dump replaces the damaged pages of the VACUUM');
  writeFileSync(chunk, intact);

  for (const { path } of indexes) {
    const index = decodeIndex(unpack(readFileSync(`${to}/${path}`), path, []));
    writeFileSync(`${to}/${path}`, pack(encodeIndex(index), 1));
  }
  assert.deepEqual(await changes(), listed, 'the indexes of version 0.5.0 have no commit table');

  await mergeAll(archive);
  await checkAll(2 * MIB, 3 * MIB);
});

test('damage to the archived VACUUM does not prevent history or undo', async t => {
  await using node = await startUnmerged(t);
  const { to, db, options, commit } = node;
  const before = await commit(`CREATE VIRTUAL TABLE note USING fts5 (title, data UNINDEXED);
    INSERT INTO note WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 3500) SELECT 'kept', randomblob(3900) FROM n`);
  await commit('VACUUM');
  await commit("UPDATE note SET title = 'lost' WHERE rowid = 7");
  const archive = await openArchive({ host: nodejsHost(), place: { to }, cluster: undefined, secrets: [] });
  const { timeline } = await archive.logAt(undefined);
  const withDamage = async (path: string, check: () => Promise<void>): Promise<void> => {
    const intact = readFileSync(`${to}/${path}`);
    writeFileSync(`${to}/${path}`, new Uint8Array(intact.length));
    await check();
    writeFileSync(`${to}/${path}`, intact);
  };

  await t.test('history falls back to the log chunk if its index is damaged, even a prefetched index', async () => {
    const changes = async (): Promise<unknown[]> => {
      const all = [];
      for await (const change of listChanges(options, 'app')) all.push(change);
      return all;
    };
    const listed = await changes();
    for (const { path } of await timeline.chunkIndexes.listFrom(0)) {
      await withDamage(path, async () => assert.deepEqual(await changes(), listed));
    }
  });

  // An undo compares the rows of a virtual table only after it has taken the write lock.
  await t.test('undo falls back to a dump if it first reads a damaged log chunk after planning', async () => {
    const [, second] = (await timeline.chunks.listFrom(0)).filter(({ first }) => first > before);
    await withDamage(second!.path, async () => {
      for (const method of ['preview', 'undo'] as const) {
        const past = await openPast({ ...options, at: before });
        await past[method]('app', { tables: ['note'] }).finally(() => past.close());
      }
    });
    assert.deepEqual(await db.query("SELECT count(*) AS n FROM note('kept')"), [{ n: 3500 }]);
  });
});
