/**
 * Historical queries, restores and undo that read their pages from the archive on demand. The results and the restored
 * files are compared with the live databases.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { openArchive, openRestoredState, RestoredSource } from '../../src/recovery/index.ts';
import { Client, connect } from '../../src/client/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import { PAGE_SIZE, plainFirstPage } from '../../src/core/pages/index.ts';
import { openPast } from '../../src/recovery/point-in-time/index.ts';
import { RestorePointServer } from '../../src/recovery/point-in-time/restore-point-server.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import {
  DATA_BYTES,
  DATABASE,
  SYNTHETIC_CLUSTER,
  writeSyntheticArchive,
} from '../support/archive/synthetic-archive.ts';
import { run } from '../support/child.ts';
import { serve } from '../support/cluster/serve.ts';
import { FIRST_SEED } from '../support/seeds.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const MIB = 1024 * 1024;
const ARRAYS = { rows: 'array' } as const;

const SCHEMA = `CREATE TABLE item (id INTEGER PRIMARY KEY, word TEXT, data BLOB); CREATE INDEX by_word ON item (word);
  CREATE VIRTUAL TABLE search USING fts5(word)`;
const QUERIES = [
  'SELECT * FROM item ORDER BY word DESC, id',
  "SELECT rowid FROM search WHERE search MATCH 'w1*'",
  'SELECT sum(payload), count(*) FROM dbstat',
  'SELECT * FROM pragma_page_count, pragma_freelist_count, pragma_schema_version',
  'PRAGMA integrity_check',
];

test('historical queries, dumps and restored files match the past state of the live databases', async t => {
  const seed = FIRST_SEED;
  t.diagnostic(`seed ${seed}`);
  const [random, folder, servers] = [
    randomStreamFor(seed, 'history'),
    temporaryDirectory(t),
    [`127.0.0.1:${await freePort()}`],
  ];
  const args = ['--archive', path.join(folder, 'archive')];
  await serve(t, { directory: path.join(folder, 'data'), address: servers[0]!, args });
  const names = ['a.db', 'b.db'];
  const clients = await Promise.all(names.map(database => connect({ servers, database })));
  t.after(() => Promise.all(clients.map(client => client.close())));
  const stateOf = async (db: Client, name: string): Promise<{ rows: unknown[]; dump: Uint8Array }> => ({
    rows: await Promise.all(QUERIES.map(sql => db.query(sql, [], ARRAYS))),
    dump: new Uint8Array((await db.cluster.dump(name))[0]!.content),
  });
  const statements = [
    () => `INSERT INTO item (word, data) WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT ${random.below(300)})
      SELECT 'w' || (i * ${random.below(99)} % 101), randomblob(i * ${random.below(999)} % 6000) FROM n`,
    () => `UPDATE item SET word = word || 'x' WHERE id % 7 = ${random.below(7)}`,
    () => `DELETE FROM item WHERE id % 3 <> ${random.below(3)}`,
    () => `INSERT INTO search SELECT word FROM item WHERE id % 5 = ${random.below(5)}`,
    () => 'VACUUM',
  ];
  for (const db of clients) await db.exec(SCHEMA);
  const points = [];
  for (let point = 0; point < 3; point++) {
    for (let i = 0; i < 16; i++) await random.pick(clients).exec(random.pick(statements)());
    const states = await Promise.all(clients.map((db, i) => stateOf(db, names[i]!)));
    points.push({ at: (await clients[0]!.cluster.verifyArchive()).entry, states });
  }
  for (const { at, states } of points) {
    await using past = await openPast({ servers, at });
    assert.deepEqual(past.databases, names);
    const saved = await past.saveAll(path.join(folder, String(at)));
    for (const [i, name] of names.entries()) {
      const db = past.connect(name);
      assert.deepEqual(await stateOf(db, name), states[i]);
      const { dump } = states[i]!;
      dump.set(plainFirstPage(dump.subarray(0, PAGE_SIZE), dump.length / PAGE_SIZE));
      assert.ok(readFileSync(saved[i]!.file).equals(dump), `the file of ${name} at entry ${at}`);
      await db.close();
    }
  }
});

test('historical queries work on a database larger than the caches', async t => {
  const [folder, host] = [temporaryDirectory(t), nodejsHost()];
  const archive = path.join(folder, 'archive');
  const options = {
    databaseBytes: 40 * MIB,
    logBytes: 4 * MIB,
    nowMs: Date.now(),
    random: randomStreamFor(1, 'history'),
  };
  const { rowCount, yesterday, versionOf } = await writeSyntheticArchive(await host.objectsAt(archive), options);
  const versions = Array.from({ length: rowCount }, (_, i) => versionOf(i + 1));
  const total = [rowCount, versions.reduce((sum, version) => sum + version, 0)];
  const TOTAL = 'SELECT count(*), sum(version) FROM t';
  const opened = await openArchive({ host, place: { to: archive }, cluster: undefined, secrets: [] });
  await using past = await openPast({ archive, at: yesterday });
  const db = past.connect(DATABASE);

  await t.test('a historical query streams a nondeterministic result with each row exactly once', async () => {
    let count = 0;
    for await (const row of db.sql`SELECT id, version, length(data) AS size, random() % 2 AS r FROM t`) {
      assert.deepEqual([row['id'], row['version'], row['size']], [count + 1, versions[count++], DATA_BYTES]);
    }
    assert.equal(count, rowCount);
    assert.deepEqual(await db.query('PRAGMA integrity_check', [], ARRAYS), [['ok']]);
  });

  await t.test('a script runs until its last historical query ends, then exits without calling close()', async t => {
    const module = JSON.stringify(new URL('../../src/recovery/point-in-time/index.js', import.meta.url).href);
    const script = `const past = await (await import(${module})).openPast(${JSON.stringify({ archive, at: past.entry })});
      const db = past.connect('${DATABASE}');
      let bytes = 0;
      for await (const { data } of db.query('SELECT data FROM t LIMIT 2000')) bytes += data.length;
      await new Promise(resolve => setTimeout(resolve, 200));
      console.log(bytes, ...(await db.query('${TOTAL}', [], { rows: 'array' }))[0]);`;
    const file = path.join(temporaryDirectory(t), 'script.mjs');
    writeFileSync(file, script);
    const { code, stdout, stderr } = await run(t, process.execPath, [file]);
    assert.deepEqual([code, stdout], [0, `${[2000 * DATA_BYTES, ...total].join(' ')}\n`], stderr);
  });

  await t.test('a historical connection can fill a temporary table, but rejects writes to the database', async () => {
    const session = await db.reserve();
    await session.exec('CREATE TEMP TABLE changed AS SELECT version FROM t WHERE version > 0');
    assert.deepEqual(await session.query('SELECT sum(version) FROM changed', [], ARRAYS), [[total[1]]]);
    await session[Symbol.asyncDispose]();
    const write = (on: Pick<Client, 'exec'>): Promise<unknown> =>
      on.exec('UPDATE t SET version = 99, data = zeroblob(5000) WHERE id < 500');
    await assert.rejects(write(db), { sqliteName: 'SQLITE_READONLY' });
    await assert.rejects(db.transaction(write, { retries: 1 }), { sqliteName: 'SQLITE_READONLY' });
    assert.deepEqual(await db.query(TOTAL, [], ARRAYS), [total]);
  });

  await t.test('an endless historical query can be canceled, and other queries are served meanwhile', async () => {
    const controller = new AbortController();
    const sql = 'SELECT count(*) FROM t AS a, t AS b WHERE a.data < b.data';
    const endless = assert.rejects(db.query(sql, [], { signal: controller.signal }));
    assert.deepEqual(await db.query(TOTAL, [], ARRAYS), [total]);
    controller.abort();
    await endless;
  });
  await db.close();

  await t.test('an undo statement that has to fetch archived pages is retried at most 20 times', async () => {
    const { pages } = await openRestoredState(host, opened, yesterday, { directory: folder });
    const restored = new RestoredSource(pages, DATABASE);
    const source = await restored.open();
    let runs = 0;
    const rows = await source.withFetchRetry(() => (runs++, source.queryStrings(TOTAL)));
    for (const closable of [source, restored, pages]) closable.close();
    assert.deepEqual(rows, [total.map(String)]);
    assert.ok(runs > 1 && runs <= 20, `${runs} runs`);
  });

  await t.test('a database can be forked from a restore point, and its deleted rows can be restored', async t => {
    const servers = [`127.0.0.1:${await freePort()}`];
    await serve(t, { directory: temporaryDirectory(t), address: servers[0]! });
    const source = { servers, archive, cluster: SYNTHETIC_CLUSTER, at: past.entry };
    await using forked = await openPast(source);
    await forked.fork(DATABASE, DATABASE);
    await using live = await connect({ servers, database: DATABASE });
    await live.exec('DELETE FROM t WHERE id % 1000 = 0');
    await using undone = await openPast(source);
    assert.deepEqual(await undone.undo(DATABASE, { tables: ['t'], missing: true }), []);
    assert.deepEqual(await live.query(TOTAL, [], ARRAYS), [total]);
  });

  await t.test('a historical query works in a process that cannot start threads', async () => {
    const { pages } = await openRestoredState(host, opened, yesterday, { directory: folder });
    const start = (): never => {
      throw new DqliteError('CONFIGURATION', 'this process is not allowed to start worker threads');
    };
    const server = new RestorePointServer({ ...host, threads: { start } }, pages, { index: 1, at: 1 }, folder);
    const client = Client.create({ servers: server.servers, database: DATABASE }, server.host);
    assert.deepEqual(await client.query(TOTAL, [], ARRAYS), [total]);
    for (const closable of [client, server, pages]) await closable.close();
  });

  await t.test('a historical query reports a damaged archive block, and other blocks stay readable', async () => {
    const part = readdirSync(archive, { recursive: true, encoding: 'utf8' }).find(name =>
      name.endsWith('00002.pages'),
    )!;
    const bytes = readFileSync(path.join(archive, part));
    bytes[bytes.length >> 1]! ^= 1;
    writeFileSync(path.join(archive, part), bytes);
    await using damaged = await openPast({ archive, at: yesterday });
    const client = damaged.connect(DATABASE);
    const message = /the archive cannot be read: .*00002.pages is damaged: checksum mismatch/;
    await assert.rejects(client.query(TOTAL), { sqliteName: 'SQLITE_IOERR_READ', message });
    assert.deepEqual(await client.query(`SELECT version FROM t WHERE id = ${rowCount}`, [], ARRAYS), [
      [versions.at(-1)],
    ]);
    await client.close();
    await assert.rejects(damaged.save(DATABASE, path.join(folder, 'copy.db')), { code: 'DAMAGED' });
    assert.deepEqual(readdirSync(folder), ['archive']);
  });
});
