/** The commands on directories that use the page file: `convert`, `inspect`, `recover` and `status`. */

import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, before, test, type TestContext } from 'node:test';
import {
  assessDirectory,
  convertToFullSnapshot,
  dumpDatabase,
  forkInstantly,
  replay,
  surveyDirectory,
} from '../../src/recovery/index.ts';
import { FileError, nodejsHost, silentLogger, type Files, type Host } from '../../src/base/host/index.ts';
import { ReadOnlyLog } from '../../src/core/log/index.ts';
import { Node } from '../../src/node/index.ts';
import { PAGE_SIZE } from '../../src/core/pages/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { Connection } from '../support/client/connection.ts';
import { damagePage, rootFiles, withPagedNode } from '../support/cluster/root-files.ts';
import { ask } from '../support/http/http.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const { dqliteNode } = new CommandLine({ after });
const SNAPSHOTS = ['--snapshot-threshold', '10', '--snapshot-trailing', '0'];
const ROWS = 600;
/** A page with one row, which no later write changes. */
const COLD_PAGE = 100;
const MIB = 1024 * 1024;

const insert = (count: number): string =>
  `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count})
   INSERT INTO t SELECT randomblob(4000) FROM n`;

/** The directory of a killed node with two root files and more entries in the log. */
const killed = { directory: temporaryDirectory({ after }), address: '' };
let expected: Buffer;

before(async () => {
  killed.address = `127.0.0.1:${await freePort()}`;
  await withPagedNode({ after }, killed, SNAPSHOTS, 'SIGKILL', async address => {
    const [app, other] = [await Connection.open(address, 'app'), await Connection.open(address, 'other')];
    await other.exec('CREATE TABLE t (v)');
    await app.exec('CREATE TABLE t (v)');
    await app.exec(insert(ROWS));
    const newest = (): number => Number(rootFiles(killed.directory).at(-1)?.split('-')[2] ?? 0);
    while (rootFiles(killed.directory).length < 2 || newest() < 30) await app.exec(insert(1));
    await app.exec('PRAGMA user_version = 7');
    const response = await app.call({ kind: 'dump', name: Buffer.from('app') });
    assert.ok(response.kind === 'files');
    expected = Buffer.from(response.files[0]!.content).fill(1, 18, 20);
    for (const client of [app, other]) client.close();
  });
});

function copy(t: TestContext): string {
  const directory = temporaryDirectory(t);
  cpSync(killed.directory, directory, { recursive: true, filter: file => !file.endsWith('lock') });
  return directory;
}

async function dumped(t: TestContext, directory: string, host: Host = nodejsHost()): Promise<Buffer> {
  const file = path.join(temporaryDirectory(t), 'app.db');
  await dumpDatabase({ host, directory, database: 'app', path: file, force: false, salvage: false, onProgress() {} });
  assert.deepEqual(readdirSync(path.dirname(file)), ['app.db']);
  return readFileSync(file);
}

async function assertConverted(t: TestContext, directory: string): Promise<void> {
  assert.deepEqual(rootFiles(directory), []);
  assert.deepEqual(
    readdirSync(directory).filter(name => /^(?:pages|tmp-)/.test(name)),
    [],
  );
  assert.ok((await dumped(t, directory)).equals(expected));
}

function hostWith(replacements: (files: Files) => Partial<Files>): Host {
  const host = nodejsHost();
  return { ...host, files: Object.assign(nodejsHost().files, replacements(host.files)) };
}

test('convert succeeds after a crash and is idempotent', async t => {
  const directory = copy(t);
  const first = await dqliteNode('convert', directory);
  assert.deepEqual([first.code, first.stdout], [0, `Converted ${directory} to the snapshot format of C dqlite.\n`]);
  await assertConverted(t, directory);
  const second = await dqliteNode('convert', directory);
  assert.deepEqual([second.code, second.stdout], [0, `Nothing to convert: ${directory} does not use the page file.\n`]);
  await assertConverted(t, directory);
});

test('convert loses no data if it is interrupted at any change to the directory', async t => {
  for (let steps = 0, isDone = false; !isDone; steps++) {
    const directory = copy(t);
    let left = steps;
    const step = (work: () => Promise<void>): Promise<void> =>
      left-- > 0 ? work() : Promise.reject(new FileError('EIO', directory, 'interrupted'));
    const host = hostWith(files => ({
      rename: (from, to) => step(() => files.rename(from, to)),
      remove: file => step(() => files.remove(file)),
    }));
    isDone = (await convertToFullSnapshot(host, directory).catch(() => false)) && left >= 0;
    assert.ok((await dumped(t, directory)).equals(expected), `after ${steps} steps`);
    await convertToFullSnapshot(nodejsHost(), directory);
    await assertConverted(t, directory);
    assert.ok(isDone ? steps > 5 : steps < 30, `${steps} steps`);
  }
});

test('convert rejects a full disk, a directory in use and a directory without a log', async t => {
  const directory = copy(t);
  const roots = rootFiles(directory);
  const full = hostWith(() => ({ freeBytes: () => Promise.resolve(MIB) }));
  await assert.rejects(convertToFullSnapshot(full, directory), {
    code: 'IO',
    message: /needs 19MB of free disk space, but 1MB are free/,
  });
  assert.deepEqual(rootFiles(directory), roots);

  const node = await Node.start({ ...killed, directory, thread: false, engine: { flushBytes: MIB } });
  const inUse = await dqliteNode('convert', directory).finally(() => node.close());
  assert.equal(inUse.code, 1);
  assert.match(inUse.stderr, /is in use/);

  const empty = temporaryDirectory(t);
  assert.match((await dqliteNode('convert', empty)).stderr, /contains no Raft log: there is nothing to convert/);
  assert.equal((await dqliteNode('convert', path.join(empty, 'missing'))).code, 1);
  assert.deepEqual(readdirSync(empty), []);
});

test('convert keeps the page file if a page is damaged', async t => {
  const directory = copy(t);
  const roots = rootFiles(directory);
  damagePage(directory, 'app', COLD_PAGE);
  await assert.rejects(convertToFullSnapshot(nodejsHost(), directory), { code: 'DAMAGED' });
  assert.deepEqual([rootFiles(directory), existsSync(path.join(directory, 'pages'))], [roots, true]);
});

test('convert falls back to the older root file if the log can replace the newer one', async t => {
  const directory = copy(t);
  await withPagedNode(t, { ...killed, directory }, ['--snapshot-threshold', '4'], 'SIGKILL', async address => {
    const [newest] = rootFiles(directory).slice(-1);
    const other = await Connection.open(address, 'other');
    while (rootFiles(directory).some(name => name === newest)) await other.exec(insert(1));
    other.close();
  });
  truncateSync(path.join(directory, rootFiles(directory).at(-1)!), 24);
  assert.equal(await convertToFullSnapshot(nodejsHost(), directory), true);
  assert.deepEqual(rootFiles(directory), []);
  assert.ok((await dumped(t, directory)).equals(expected));
});

test('convert reports log entries that C dqlite cannot apply, and following its advice removes them', async t => {
  const place = { ...killed, directory: copy(t) };
  await withPagedNode(t, place, [], 'SIGKILL', async address => {
    const other = await Connection.open(address, 'other');
    await other.exec(insert(2200));
    other.close();
  });
  const { code, stdout } = await dqliteNode('convert', place.directory);
  assert.equal(code, 0);
  assert.match(stdout, /^Converted [^]*part of a large transaction[^]*SIGTERM[^]*run "dqlite-node convert" again/);
  await withPagedNode(t, place, [], 'SIGTERM', async address => (await Connection.open(address, 'app')).close());
  assert.match((await dqliteNode('convert', place.directory)).stdout, /^Converted .*\n$/);
  await assertConverted(t, place.directory);
});

test('inspect describes root files and the page file, and --dump extracts a database', async t => {
  const directory = copy(t);
  writeFileSync(path.join(directory, 'pages-suspect'), '');
  const { code, stdout } = await dqliteNode('inspect', directory);
  assert.equal(code, 0);
  assert.match(stdout, /a node can start from it[^]*Run "dqlite-node convert"/);
  assert.match(stdout, /root file, \d+ bytes, entry \d+ of term \d+; readable\n(?:.*\n)? +"app" +6\d\d pages/);
  assert.match(stdout, /\n {2}pages +the page file.*\n {2}pages-suspect +the node has found a damaged page/);
  assert.ok((await dumped(t, directory)).equals(expected));
  const unknown = await dqliteNode('inspect', '--dump', directory, 'x', path.join(temporaryDirectory(t), 'x'));
  assert.match(unknown.stderr, /available databases: (?:"app", "other"|"other", "app")\n/);
});

test('inspect names damaged pages, and --salvage writes zeros for them', async t => {
  const directory = copy(t);
  damagePage(directory, 'app', COLD_PAGE);
  const { code, stdout } = await dqliteNode('inspect', directory);
  assert.equal(code, 1);
  assert.match(stdout, /DAMAGED, some pages cannot be read[^]*not recoverable: +page 100 of "app", unless/);
  assert.match(stdout, /touch .*pages-suspect/);
  const report = JSON.parse((await dqliteNode('inspect', directory, '--json')).stdout) as {
    snapshots: { damagedPages?: unknown }[];
  };
  assert.deepEqual(report.snapshots.at(-1)!.damagedPages, [{ database: 'app', first: COLD_PAGE, last: COLD_PAGE }]);

  const file = path.join(temporaryDirectory(t), 'app.db');
  assert.match((await dqliteNode('inspect', '--dump', directory, 'app', file)).stderr, /wrong checksum[^]*--salvage/);
  const salvaged = await dqliteNode('inspect', '--dump', directory, 'app', file, '--salvage');
  assert.match(salvaged.stdout, /WARNING: damaged pages were written as zeros: page 100 of "app"\./);
  const withZeros = Buffer.from(expected).fill(0, (COLD_PAGE - 1) * PAGE_SIZE, COLD_PAGE * PAGE_SIZE);
  assert.ok(readFileSync(file).equals(withZeros));
  const other = await dqliteNode('inspect', '--dump', directory, 'other', file, '--salvage', '--force');
  assert.match(other.stdout, /^other as of entry \d+: 2 pages written to .*\n$/);
});

test('a damaged page table makes all its pages unreadable, and a missing page file is reported as damage', async t => {
  const directory = copy(t);
  damagePage(directory, 'app', COLD_PAGE, 'table');
  assert.match((await dqliteNode('inspect', directory)).stdout, /512 pages in .*\n +pages 1 to 512 of "app"\n/);
  rmSync(path.join(directory, 'pages'));
  const { code, stdout } = await dqliteNode('inspect', directory);
  assert.equal(code, 1);
  assert.match(stdout, /a node cannot start from it[^]*the file "pages" is missing/);
});

/** Returns a host on which a node replaces all snapshots and reuses their slots at a certain read of the page file. */
function replacingAt(directory: string, isDue: () => boolean): Host {
  let isReplaced = false;
  return hostWith(files => ({
    open: async (name, options) => {
      const file = await files.open(name, options);
      if (path.basename(name) !== 'pages') return file;
      const read = file.read.bind(file);
      file.read = async (target, offset) => {
        if (!isReplaced && isDue()) {
          isReplaced = true;
          const size = statSync(name).size;
          const kept = `${directory}/kept`;
          cpSync(name, kept);
          // The open file now has other content, and only a new snapshot has the data.
          const stale = await files.open(name, { mode: 'write' });
          await files.rename(kept, name);
          await convertToFullSnapshot(nodejsHost(), directory);
          await stale.write([new Uint8Array(size).fill(7)], 0).finally(() => stale.close());
        }
        return read(target, offset);
      };
      return file;
    },
  }));
}

test('inspect does not report page file slots as damaged if a running node reuses them during the read', async t => {
  const directory = copy(t);
  const host = replacingAt(directory, () => true);
  const report = await surveyDirectory({ ...host, directory, logger: silentLogger });
  assert.deepEqual(
    report.snapshots.filter(({ isRootFile }) => isRootFile).map(({ isReplaced, damage }) => [isReplaced, damage]),
    rootFiles(killed.directory).map(() => [true, undefined]),
  );
  assert.equal((await assessDirectory(host, report)).kind, 'opens');

  // A dump reads the pages twice: to verify them, and to copy them.
  let total = 0;
  const counted = copy(t);
  await dumped(
    t,
    counted,
    replacingAt(counted, () => ++total < 0),
  );
  for (const due of [1, total]) {
    const changing = copy(t);
    let reads = 0;
    const replacing = replacingAt(changing, () => ++reads === due);
    assert.ok((await dumped(t, changing, replacing)).equals(expected));
    assert.deepEqual(rootFiles(changing), []);
  }
});

test('replaying the log into a scratch file keeps a large database out of memory', async t => {
  const host = nodejsHost();
  const log = await ReadOnlyLog.open({ ...host, directory: copy(t), logger: silentLogger });
  t.after(() => log.close());
  const pages = (80 * MIB) / PAGE_SIZE;
  const large = Object.assign(Object.create(null) as ReadOnlyLog, {
    snapshot: log.snapshot,
    lastIndex: log.snapshot!.index,
    bytesAfter: () => 0,
    readSnapshot: (sink => {
      sink.beginDatabase(Buffer.from('large'), pages);
      for (let page = 1; page <= pages; page++) sink.page(page, expected.subarray(0, PAGE_SIZE));
      sink.endDatabase(pages);
      return Promise.resolve();
    }) satisfies ReadOnlyLog['readSnapshot'],
  });
  const scratch = host.temporaryFile!(temporaryDirectory(t));
  const engine = await replay(host, large, undefined, scratch);
  assert.equal(engine.databaseBytes, 80 * MIB);
  assert.ok(engine.pool.slabs.allocatedBytes < 32 * MIB, `${engine.pool.slabs.allocatedBytes} bytes`);
  engine.close();
  scratch.close();
});

test('recover keeps the page file, and the node starts with all data', async t => {
  const directory = copy(t);
  const { code, stderr } = await dqliteNode(
    ...['recover', '--dir', directory, '--member', `1,${killed.address},voter`, '--yes'],
  );
  assert.equal(code, 0, stderr);
  await withPagedNode(t, { ...killed, directory }, [], 'SIGTERM', async address => {
    const app = await Connection.open(address, 'app');
    assert.deepEqual(await app.values('PRAGMA integrity_check'), [['ok']]);
    app.close();
  });
  assert.ok((await dumped(t, directory)).equals(expected));
});

test('status and the metrics show the page file, the cache, the disk and a damaged page', async t => {
  const directory = copy(t);
  damagePage(directory, 'app', COLD_PAGE);
  const http = { address: '127.0.0.1:0' };
  const node = await Node.start({ ...killed, directory, http, logger: silentLogger, engine: { flushBytes: MIB } });
  t.after(() => node.close());
  const app = await Connection.open(node.address, 'app');
  for (let i = 0; i < 2; i++) await app.values('SELECT sum(length(v)) FROM t WHERE rowid > 200');
  await until(() => node.metrics().cacheMisses >= 50, 'the misses are counted');
  await assert.rejects(app.values('SELECT max(v) FROM t'), /wrong checksum/);
  app.close();
  await until(async () => !(await node.status()).isHealthy, 'the node reports the damage');

  const { code, stdout } = await dqliteNode('status', '-s', node.address);
  assert.equal(code, 1);
  assert.match(stdout, /^not healthy:\n- \S+ has a damaged page file: .*wrong checksum: restore the database/);
  assert.match(
    stdout,
    /\naddress +page file +disk used +disk free +cache hit rate\n\S+ +[\d.]+MB +[\d.]+MB +[\d.]+.B +[\d.]+%\n$/,
  );
  assert.equal((await node.status()).restartBlockers.length, 1);
  const { text } = await ask(node.httpAddress!, '/metrics');
  const metric = (name: string): number => Number(new RegExp(`^dqlite_${name} (\\d+)$`, 'm').exec(text)?.[1]);
  assert.equal(metric('page_file_damaged'), 1);
  assert.equal(metric('page_file_bytes'), statSync(path.join(directory, 'pages')).size);
  assert.ok(metric('page_cache_hits_total') > 0 && metric('page_cache_misses_total') >= 50, text);
  assert.ok(metric('disk_used_bytes') > ROWS * PAGE_SIZE && metric('disk_free_bytes') > 0, text);
});

test('inspect --dump resolves a fork in the log by reading its source database', async t => {
  const place = { directory: temporaryDirectory(t), address: `127.0.0.1:${await freePort()}` };
  let dumped: Buffer | undefined;
  await withPagedNode(t, place, [], 'SIGKILL', async address => {
    const app = await Connection.open(address, 'app');
    await app.exec(`CREATE TABLE t (v); ${insert(20)}`);
    // Only the first fork causes a snapshot at once.
    for (const [source, database] of [
      ['app', 'first'],
      ['app', 'second'],
      ['second', 'third'],
    ] as const) {
      await forkInstantly(source, { host: nodejsHost(), servers: [address], database });
      await app.exec(insert(1));
    }
    const response = await app.call({ kind: 'dump', name: Buffer.from('third') });
    assert.ok(response.kind === 'files');
    dumped = Buffer.from(response.files[0]!.content).fill(1, 18, 20);
    app.close();
  });
  const file = path.join(temporaryDirectory(t), 'third.db');
  const { stderr } = await dqliteNode('inspect', '--dump', place.directory, 'third', file);
  assert.ok(existsSync(file) && readFileSync(file).equals(dumped!), stderr);
});
