/** Instances of an application that start and stop together, or one after the other. */

import assert from 'node:assert/strict';
import { readdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connect } from '../../../src/client/index.ts';
import Database from '../../../src/drivers/sync/index.ts';
import { Node } from '../../../src/node/index.ts';
import { Child, run } from '../../support/child.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort, freePorts } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const DRIVER_FILE = path.join(ROOT, 'dist/lib/drivers/sync/index.js');
const DRIVER = pathToFileURL(DRIVER_FILE).href;

/** Runs a program that has the database `db`. */
function program(t: TestContext, env: NodeJS.ProcessEnv, text: string, options: object = {}): Child {
  const source = `import Database from '${DRIVER}'; const db = new Database('app.db', ${JSON.stringify(options)}); ${text}`;
  return new Child(t, process.execPath, ['--input-type=module', '-e', source], { env: { ...process.env, ...env } });
}

async function twoMachines(t: TestContext): Promise<NodeJS.ProcessEnv[]> {
  const port = await freePorts(2);
  const addresses = [0, 1].map(i => `127.0.0.1:${port + i}`);
  return addresses.map(address => ({
    DQLITE_ADDRESS: address,
    DQLITE_JOIN: addresses.join(),
    DQLITE_DIRECTORY: temporaryDirectory(t),
  }));
}

/** Serves until stdin closes. Closes its database before it exits, like applications that handle signals. */
const SERVE = `db.exec("CREATE TABLE IF NOT EXISTS visit (name); INSERT INTO visit VALUES ('me')"); console.log('serves');
  process.stdin.on('end', () => { db.close(); process.exit(); }).resume();`;

test('an instance can exit without a leader, and on restart reports that it is waiting for the others', async t => {
  const machines = await twoMachines(t);
  const start = (env: NodeJS.ProcessEnv): Child => program(t, env, SERVE, { timeout: 600_000 });
  const [leader, last] = machines.map(start) as [Child, Child];
  await Promise.all([leader.line(/^serves$/), last.line(/^serves$/)]);
  leader.signal('SIGKILL');
  await leader.end();
  last.input('');
  assert.equal((await last.end()).code, 0);
  const early = start(machines[1]!);
  await early.line(/is waiting up to 60 s for the other nodes: .*connection refused/);
  const late = start(machines[0]!);
  await Promise.all([early.line(/^serves$/), late.line(/^serves$/)]);
});

test('the first instance of a new cluster does not ask for a manual bootstrap', async t => {
  const machines = await twoMachines(t);
  const first = program(t, machines[0]!, SERVE);
  await first.line(/waits to become a member.*hint=.*bootstrapped automatically/, 60_000);
  await first.line(/is waiting up to 600 s for the other nodes/);
  await Promise.all([first, program(t, machines[1]!, SERVE)].map(child => child.line(/^serves$/)));
});

/** Opens a database for each line of stdin, and prints the outcome with the number of threads. */
const OPEN_ON_DEMAND = `import Database from '${DRIVER}'; import { createInterface } from 'node:readline';
  for await (const line of createInterface({ input: process.stdin })) {
    let outcome = 'opened';
    try { new Database('app.db', JSON.parse(line)); } catch (error) { outcome = error.message; }
    console.log(outcome);
  }
  while (process.report.getReport().workers.length > Number(process.argv[1])) await new Promise(resolve => setTimeout(resolve, 20));`;

test('a failed open leaves no thread behind, and the next one may use other options', async t => {
  const occupant = await TestNode.start();
  t.after(() => occupant.close());
  const directory = temporaryDirectory(t);
  const attempts = Array.from({ length: 3 }, () => JSON.stringify({ address: occupant.address, directory }));
  const start = (lines: readonly string[], threads: number): ReturnType<typeof run> =>
    run(t, process.execPath, ['--input-type=module', '-e', OPEN_ON_DEMAND, String(threads)], {
      input: lines.join('\n'),
    });
  const failed = await start(attempts, 0);
  assert.deepEqual([failed.code, failed.stdout.match(/^cannot listen/gm)?.length], [0, 3]);
  const other = JSON.stringify({ address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) });
  assert.match((await start([attempts[0]!, other], Infinity)).stdout, /^cannot listen.*\nopened\n$/);
});

test('a retry uses the node that a failed open has started, and closes it at exit', async t => {
  const [directory, archive] = [temporaryDirectory(t), temporaryDirectory(t)];
  const address = `127.0.0.1:${await freePort()}`;
  // The bootstrap fails at once beside another cluster's data, but the node keeps running.
  const other = await Node.start({ address, directory: temporaryDirectory(t), archive });
  await (await other.connect('app.db')).exec('CREATE TABLE t (a)');
  await other.close();
  const child = new Child(t, process.execPath, ['--input-type=module', '-e', OPEN_ON_DEMAND, 'Infinity']);
  const request = `${JSON.stringify({ address, join: [address], directory, archive })}\n`;
  child.process.stdin.write(request);
  assert.match(await child.line(/^cannot bootstrap/), /add the option archive\.ignore set to/);
  for (const name of readdirSync(archive)) rmSync(path.join(archive, name), { recursive: true });
  child.input(request);
  await child.line(/^opened$/);
  assert.equal((await child.end()).code, 0);
  assert.deepEqual(
    readdirSync(directory).filter(name => name.startsWith('open-')),
    [],
  );
});

test('no instance starts with an empty database while another machine has an existing file', async t => {
  const machines = await twoMachines(t);
  const file = path.join(temporaryDirectory(t), 'app.db');
  const old = new Database(':memory:').exec("CREATE TABLE visit (name); INSERT INTO visit VALUES ('old')");
  writeFileSync(file, old.serialize());
  // Only the second machine has the file.
  const [other, full] = machines as [NodeJS.ProcessEnv, NodeJS.ProcessEnv];
  const next = program(t, other, SERVE);
  const source = `import Database from '${DRIVER}'; process.stdin.on('end', () => process.exit(1)).resume();
    try { new Database(${JSON.stringify(file)}) } catch (error) { console.error(error.message) }`;
  const refused = new Child(t, process.execPath, ['--input-type=module', '-e', source], {
    env: { ...process.env, ...full },
  });
  await refused.line(/load it with/);
  const [, words] = /load it with "npx dqlite-node (import .*)", or move/.exec(refused.stderr)!;
  await next.line(/is waiting up to 60 s: app.db must first be imported from /);
  const load = new Child(t, process.execPath, [path.join(ROOT, 'dist/src/cli/main.js'), ...words!.split(' ')]);
  // Otherwise the import would use the node of an application that is exiting.
  await load.line(/^waiting up to 5s for the application that is using /);
  refused.input('');
  assert.equal((await load.end()).code, 0, load.stderr);
  await next.line(/^serves$/);
  const first = program(t, full, "console.log(db.prepare('SELECT name FROM visit').pluck().all().join())");
  await first.line(/^old,me$/);
  // Its file has been imported, so there is no warning.
  assert.equal(first.stderr, '');
});

const address = `127.0.0.1:${await freePort()}`;
const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const env = { DQLITE_ADDRESS: address, DQLITE_DIRECTORY: directory };

test('an application that cannot start a node gets an error with the reason', async t => {
  const own = { DQLITE_ADDRESS: `127.0.0.1:${await freePort()}`, DQLITE_DIRECTORY: temporaryDirectory(t) };
  const wrong = [
    [{ DQLITE_SECRET_FILE: 'missing' }, /missing cannot be read: no such file .*SQLITE_MISUSE/s],
    [{ DQLITE_DIRECTORY: path.join(DRIVER_FILE, 'a') }, /a cannot be .*SQLITE_CANTOPEN/s],
  ] as const;
  for (const [settings, reason] of wrong) {
    const child = program(t, { ...own, ...settings }, '');
    assert.equal((await child.end()).code, 1);
    assert.match(child.stderr, reason);
  }
});

/** Opens a file in another process, and returns its exit code and what it printed. */
async function openFile(t: TestContext, file: string, driver = DRIVER): Promise<[number | null, string]> {
  const source = `import driver from '${driver}'; new (driver.Database ?? driver)(${JSON.stringify(file)})`;
  const child = new Child(t, process.execPath, ['--input-type=module', '-e', source], {
    env: { ...process.env, ...env },
  });
  return [(await child.end()).code, child.stderr];
}

const FILE_WITH_ROW = new Database(':memory:')
  .exec("CREATE TABLE visit (name); INSERT INTO visit VALUES ('file')")
  .serialize();

test('a local file beside a database that may have been imported from it is reported once', async t => {
  new Database('app.db', { address, directory }).close();
  await using db = await connect({ servers: [address], database: 'unused.db' });
  await db.exec("CREATE VIRTUAL TABLE visit USING fts5(name); INSERT INTO visit VALUES ('file')");
  const file = path.join(temporaryDirectory(t), 'unused.db');
  writeFileSync(file, FILE_WITH_ROW);
  const [code, notice] = await openFile(t, file);
  assert.equal(code, 0, notice);
  assert.match(notice, /is using the cluster database unused.db, not the file .*unused.db. Move the file elsewhere/);
  await db.exec('DELETE FROM visit');
  assert.deepEqual(await openFile(t, file), [0, '']);
});

test('a database that was created empty, or has only been migrated, does not hide a local file', async t => {
  const folder = temporaryDirectory(t);
  new Database(path.join(folder, 'trial.db'), { address, directory }).exec(
    "CREATE TABLE visit (name); INSERT INTO visit VALUES ('trial')",
  );
  writeFileSync(path.join(folder, 'migrated.db'), FILE_WITH_ROW);
  assert.match((await openFile(t, path.join(folder, 'migrated.db')))[1], /load it with/);
  await using migrated = await connect({ servers: [address], database: 'migrated.db' });
  await migrated.exec(
    "CREATE TABLE visit (name); CREATE TABLE SequelizeMeta (name); INSERT INTO SequelizeMeta VALUES ('1')",
  );
  for (const name of ['trial.db', 'migrated.db']) {
    const file = path.join(folder, name);
    writeFileSync(file, FILE_WITH_ROW);
    for (const driver of [DRIVER, new URL('sqlite3/index.js', DRIVER).href]) {
      const [code, stderr] = await openFile(t, file, driver);
      assert.equal(code, 1, driver);
      assert.match(stderr, /has data that may be missing .* "npx dqlite-node import .* --replace"/);
    }
    writeFileSync(file, new Database(':memory:').exec('CREATE TABLE visit (name)').serialize().fill(2, 18, 20));
    assert.equal((await openFile(t, file))[0], 0, 'a file without rows, in WAL mode');
    writeFileSync(file, new Database(':memory:').exec('CREATE TABLE versions AS SELECT 1').serialize());
    assert.equal(
      (await openFile(t, file))[0],
      1,
      'the file has got rows, in a table that resembles a migration history',
    );
    rmSync(file);
    assert.deepEqual(await openFile(t, file), [0, '']);
  }
});

test("a starting application reports that it is waiting for another process's transaction", async t => {
  const db = new Database('app.db', { address, directory });
  db.exec('CREATE TABLE visit (name); BEGIN');
  const second = program(t, env, `db.exec("INSERT INTO visit VALUES ('second')")`);
  await second.line(
    new RegExp(`is waiting up to 60 s: database is locked: the client at ${address} has been in a write`),
  );
  db.exec('COMMIT');
  assert.equal((await second.end()).code, 0);
  assert.deepEqual(db.prepare('SELECT name FROM visit').all(), [{ name: 'second' }]);
});

test("an application waits for another process's lock and then sees its writes", async t => {
  const db = new Database('app.db', { address, directory });
  db.exec('CREATE TABLE room (name)');
  await using client = await connect({ servers: [address], database: 'app.db' });
  const count = "db.prepare('SELECT count(*) FROM room').pluck().get()";
  let next: Child | undefined;
  await client.lock('rooms', async () => {
    next = program(t, env, `console.log('rooms:', db.lock('rooms', () => ${count}))`);
    await next.line(/is waiting for the lock rooms/);
    await client.exec("INSERT INTO room VALUES ('Ada')");
  });
  await next!.line(/^rooms: 1$/);
  assert.equal((await next!.end()).code, 0);
  assert.equal(
    db.lock('rooms', () => 'done'),
    'done',
  );
  const events: string[] = [];
  const late = db.lock('rooms', async () => {
    // An asynchronous client in the same application waits for the lock.
    const other = client.lock('rooms', () => Promise.resolve(events.push('other')));
    await client.exec("INSERT INTO room VALUES ('Grace')");
    events.push('own');
    return { other };
  });
  await (
    await late
  ).other;
  assert.deepEqual(events, ['own', 'other']);
  const short = new Database('app.db');
  short.lock('rooms', () => short.close());
  db.exec('BEGIN');
  assert.throws(() => db.lock('rooms', () => {}), /cannot be called inside a transaction/);
  db.exec('ROLLBACK');
});
