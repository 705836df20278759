/** Nodes that start with empty directories next to an archive, and what a restore writes. */

import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { administer, Client } from '../../../src/client/index.ts';
import { nodejsHost, silentLogger } from '../../../src/base/host/index.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { listClusters, openPast } from '../../../src/recovery/point-in-time/index.ts';
import { Child, run } from '../../support/child.ts';
import { MAIN, ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { DEADLINE_MS, until } from '../../support/wait.ts';

const freeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

const clientOf = (servers: readonly string[], acquireTimeoutMs: number): Client =>
  Client.create({ servers, database: 'app.db', acquireTimeoutMs }, nodejsHost());

async function archiveRow(db: Client, name: string): Promise<number> {
  await db.exec(`CREATE TABLE IF NOT EXISTS t (name); INSERT INTO t VALUES ('${name}')`);
  const { entry, defect } = await db.cluster.verifyArchive();
  assert.equal(defect, undefined);
  return entry;
}

const namesIn = async (db: Client): Promise<string> =>
  (await db.query<{ name: string }>('SELECT name FROM t')).map(({ name }) => name).join(' ');

/** Runs `work` on a single node, by default with an empty directory. */
async function withNode<Result>(
  scope: Scope,
  options: Omit<NodeOptions, 'directory'>,
  work: (db: Client, node: Node) => Promise<Result>,
): Promise<Result> {
  const node = await Node.start({
    directory: temporaryDirectory(scope),
    logger: silentLogger,
    thread: false,
    ...options,
  });
  try {
    return await work(await node.connect('app.db'), node);
  } finally {
    await node.close();
  }
}

test('a single node refuses to bootstrap over its existing archive unless told to restore or ignore it', async t => {
  const [address, to] = [await freeAddress(), temporaryDirectory(t)];
  const first = await withNode(t, { address, archive: to }, db => archiveRow(db, 'first'));
  const { cluster } = (await listClusters(to))[0]!;
  await assert.rejects(withNode(t, { address, archive: to }, namesIn), {
    code: 'CONFIGURATION',
    hint: new RegExp(`restore --from .*archive.ignore set to ${cluster.slice(0, 8)}`),
  });

  await withNode(t, { address, archive: { to, autoRestore: true } }, async db => {
    assert.ok((await archiveRow(db, 'second')) > first);
    assert.equal(await namesIn(db), 'first second');
    await using past = await openPast({ servers: [address], at: first - 1 });
    assert.deepEqual([past.cluster, past.entry], [cluster, first - 1]);
  });

  const ignore = (await listClusters(to)).map(one => one.cluster.slice(0, 8));
  await assert.rejects(withNode(t, { address, archive: { to, ignore: ignore.slice(0, 1) } }, namesIn), {
    code: 'CONFIGURATION',
  });
  await withNode(t, { address, archive: { to, ignore } }, async db => {
    await assert.rejects(namesIn(db), /no such table/);
    await until(async () => (await listClusters(to)).filter(one => one.addresses).length === 3, 'its record');
  });
});

test('a node with a new address does not bootstrap beside an archive that has data or is unreadable', async t => {
  const to = temporaryDirectory(t);
  await withNode(t, { address: await freeAddress(), archive: to }, db => archiveRow(db, 'first'));
  const address = await freeAddress();
  await assert.rejects(withNode(t, { address, archive: to }, namesIn), {
    code: 'CONFIGURATION',
    message: /contains data/,
  });
  const file = path.join(temporaryDirectory(t), 'file');
  writeFileSync(file, '');
  await assert.rejects(withNode(t, { address, archive: file }, namesIn), { code: 'IO', message: /cannot determine/ });
});

test('a node that sees an empty archive does not bootstrap if another node sees data', async t => {
  const [join, mounted] = [[await freeAddress(), await freeAddress()], temporaryDirectory(t)];
  await withNode(t, { address: await freeAddress(), archive: mounted }, db => archiveRow(db, 'first'));
  const options = { join, logger: silentLogger, thread: false };
  await using first = await Node.start({
    ...options,
    address: join[0]!,
    directory: temporaryDirectory(t),
    archive: temporaryDirectory(t),
  });
  await using second = await Node.start({
    ...options,
    address: join[1]!,
    directory: temporaryDirectory(t),
    archive: mounted,
  });
  await assert.rejects(administer({ servers: join, acquireTimeoutMs: DEADLINE_MS }).bootstrap(), {
    code: 'CONFIGURATION',
    message: /contains data/,
  });
  assert.deepEqual([first.role, second.role], [undefined, undefined]);
});

test('off loopback, a missing archive directory stops a bootstrap, but not a node with data', async t => {
  const [archive, directory] = [path.join(temporaryDirectory(t), 'mount', 'app'), temporaryDirectory(t)];
  const options = {
    address: 'db.test:9001',
    bind: await freeAddress(),
    directory,
    archive,
    logger: silentLogger,
    thread: false,
  };
  await assert.rejects(Node.start(options), { code: 'IO', message: /does not exist/, hint: /mount its disk/ });
  mkdirSync(archive, { recursive: true });
  {
    await using node = await Node.start(options);
    await archiveRow(await node.connect('app.db'), 'first');
  }

  const unmounted = `${path.dirname(archive)}-away`;
  renameSync(path.dirname(archive), unmounted);
  await using node = await Node.start(options);
  const db = await node.connect('app.db');
  await db.exec("INSERT INTO t VALUES ('second')");
  const problems = async (): Promise<string> => (await node.status()).problems.join();
  await until(async () => (await problems()).includes('does not exist'), 'the status reports it');
  assert.ok(!existsSync(path.dirname(archive)));

  renameSync(unmounted, path.dirname(archive));
  await until(async () => !(await problems()).includes('does not exist'), 'archiving resumes');
  const entry = await archiveRow(db, 'third');
  assert.equal((await listClusters(archive))[0]!.extent!.last, entry);
});

test('the archive is restored only when all nodes are empty, and by exactly one of them', async t => {
  const folder = temporaryDirectory(t);
  const archive = path.join(folder, 'archive');
  const servers = [await freeAddress(), await freeAddress(), await freeAddress()];
  const start = async (i: number): Promise<Child> => {
    const args = ['--address', servers[i]!, '--dir', path.join(folder, `${i}`), '--join', servers.join()];
    const child = new Child(t, process.execPath, [MAIN, 'serve', ...args, '--archive', archive, '--auto-restore']);
    await child.line(/^ready /);
    return child;
  };
  const kill = async (child: Child): Promise<void> => {
    child.signal('SIGKILL');
    await child.end();
  };
  const wipe = (i: number): void => rmSync(path.join(folder, `${i}`), { recursive: true });
  const found = async (): Promise<boolean> => {
    await using db = clientOf(servers.slice(0, 1), 1);
    return await db.cluster.bootstrap();
  };

  const old = await Promise.all([0, 1, 2].map(start));
  {
    await using db = clientOf(servers, DEADLINE_MS);
    assert.equal(await db.cluster.bootstrap(), true);
    await until(async () => (await db.cluster.servers()).filter(({ role }) => role === 'voter').length === 3, 'voters');
    await archiveRow(db, 'kept');
  }
  await Promise.all(old.map(kill));
  wipe(0);
  wipe(1);
  const nodes = await Promise.all([0, 1].map(start));
  await assert.rejects(found(), new RegExp(servers[2]!), 'the third node is down');
  const survivor = await start(2);
  await assert.rejects(found(), new RegExp(servers[2]!), 'the third node has its data');
  assert.equal((await listClusters(archive)).length, 1);

  await kill(survivor);
  wipe(2);
  nodes.push(await start(2));
  await using db = clientOf(servers, DEADLINE_MS);
  assert.equal(await db.cluster.bootstrap(), false);
  assert.equal(await namesIn(db), 'kept');
  await until(async () => (await db.cluster.servers()).length === 3, 'the others join');
  assert.equal(nodes.filter(({ stderr }) => /restored as a new cluster/.test(stderr)).length, 1);
  assert.equal((await listClusters(archive)).length, 2);
});

test('a restore writes each database to its own file, and overwrites nothing', async t => {
  const [archive, output] = [temporaryDirectory(t), temporaryDirectory(t)];
  const names = ['a/b', 'a_b', 'a:b', 'x', 'X', 'x-shm', 'x-Journal', '..', '../up', 'ü'.repeat(200)];
  await withNode(t, { address: await freeAddress(), archive }, async (_db, node) => {
    let db: Client | undefined;
    for (const name of names) {
      db = await node.connect(name);
      await db.exec(`CREATE TABLE t (name); INSERT INTO t VALUES ('<${name}>')`);
    }
    await db!.cluster.verifyArchive();
  });
  await using past = await openPast({ archive });
  const all = path.join(output, 'all');
  const saved = await past.saveAll(all);
  assert.deepEqual(saved.map(({ database }) => database).toSorted(), names.toSorted());
  for (const { database, file } of saved) assert.ok(readFileSync(file).includes(`<${database}>`), database);
  assert.equal(readdirSync(all).length, names.length);
  assert.ok(!readdirSync(all).some(name => /-(shm|journal)$/i.test(name)));

  const taken = path.join(output, 'taken');
  mkdirSync(taken);
  writeFileSync(path.join(taken, 'a_b'), 'mine');
  await assert.rejects(past.saveAll(taken), { code: 'CONFIGURATION' });
  await assert.rejects(past.save('x', path.join(taken, 'a_b-wal'), { force: true }), { code: 'CONFIGURATION' });
  assert.deepEqual(readdirSync(taken), ['a_b']);
  assert.equal(readFileSync(path.join(taken, 'a_b'), 'utf8'), 'mine');
});

test('an embedded node reports a failing archive on stderr, unless it has a logger or is silenced', async t => {
  const stderrWith = async (options: string): Promise<string> => {
    const program = `
      import { rmSync, writeFileSync } from 'node:fs';
      import { setTimeout } from 'node:timers/promises';
      import { Node } from '${pathToFileURL(path.join(ROOT, 'dist/lib/node/index.js')).href}';
      const node = await Node.start({ address: '${await freeAddress()}', directory: 'data', archive: 'archive', ${options} });
      const db = await node.connect('app.db');
      await db.exec('CREATE TABLE t (a)');
      await db.cluster.verifyArchive();
      rmSync('archive', { recursive: true, maxRetries: 10 });
      writeFileSync('archive', '');
      await db.exec('INSERT INTO t VALUES (1)');
      while ((await node.status()).isHealthy) await setTimeout(50);
      await node.close();`;
    const cwd = temporaryDirectory(t);
    writeFileSync(path.join(cwd, 'app.mjs'), program);
    const { code, stderr } = await run(t, process.execPath, ['app.mjs'], { cwd });
    assert.equal(code, 0, stderr);
    return stderr;
  };
  const [plain, ...quiet] = await Promise.all(
    ['', "stderrLevel: 'silent'", 'logger: { debug() {}, info() {}, warn() {}, error() {}, fatal() {} }'].map(
      stderrWith,
    ),
  );
  assert.match(plain!, /level=(warn|error) name=dqlite-node msg=".*archive/);
  assert.doesNotMatch(plain!, /level=info/);
  assert.deepEqual(quiet, ['', '']);
});

test('every waiting node reports that an existing archive prevents the bootstrap', async t => {
  const [join, to] = [[await freeAddress(), await freeAddress(), await freeAddress()], temporaryDirectory(t)];
  await withNode(t, { address: join[0]!, archive: to }, db => archiveRow(db, 'first'));
  const options = { join, archive: to, logger: silentLogger, thread: false };
  const nodes = await Promise.all(
    join.map(address => Node.start({ ...options, address, directory: temporaryDirectory(t) })),
  );
  try {
    await assert.rejects(administer({ servers: join.slice(0, 1) }).bootstrap(), /contains data from/);
    await until(async () => {
      const { others } = await nodes[0]!.status();
      for (const { reason } of others) assert.doesNotMatch(reason, /asking to become a member/);
      return others.length === 3 && others.every(({ reason }) => reason.includes('contains data from'));
    }, 'all nodes report the reason');
  } finally {
    await Promise.all(nodes.map(node => node.close()));
  }
});
