/** The drop-in drivers warn if 'localtime' would mean different time zones in the application and on the leader. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { Node } from '../../../src/node/index.ts';
import { run } from '../../support/child.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

process.env['TZ'] = 'UTC';
const LOCAL = "datetime('2027-01-04 20:00:00', 'localtime')";

/** Starts a node in this process. Returns a function that runs an application in a secondary process. */
async function startLeader(t: TestContext) {
  const options = { address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) };
  const node = await Node.start(options);
  t.after(() => node.close());
  await (await node.connect('plain.db')).exec("CREATE TABLE t (at, zone DEFAULT 'UTC')");
  await (await node.connect('local.db')).exec(`CREATE TABLE t (at DEFAULT (${LOCAL}))`);
  return async (zone: string, code: string): Promise<{ stdout: string; warnings: string[] }> => {
    const program = `import Database from 'dqlite-node/sync';
      import sqlite3 from 'dqlite-node/sqlite3';
      process.env.TZ = '${zone}';
      const LOCAL = ${JSON.stringify(LOCAL)};
      ${code}`;
    const env = { ...process.env, DQLITE_ADDRESS: options.address, DQLITE_DIRECTORY: options.directory };
    const result = await run(t, process.execPath, ['--input-type=module', '-e', program], { cwd: ROOT, env });
    assert.equal(result.code, 0, result.stderr);
    return { stdout: result.stdout, warnings: result.stderr.split('\n').filter(line => line.includes('time zone')) };
  };
}

test('each driver warns once if SQL or the schema converts local time and the offsets differ', async t => {
  const runIn = await startLeader(t);
  for (const code of [
    "const db = new Database('plain.db'); for (const i of [1, 2]) db.prepare(`SELECT ${LOCAL}, ${i}`).get()",
    "new Database('plain.db').exec(`INSERT INTO t (at) VALUES (unixepoch('now', 'UTC'))`)",
    "new Database('local.db').prepare('INSERT INTO t DEFAULT VALUES').run()",
    "new sqlite3.Database('plain.db').get(`SELECT ${LOCAL}`, () => {})",
    "new sqlite3.Database('local.db').run('INSERT INTO t DEFAULT VALUES')",
  ]) {
    const { warnings } = await runIn('Asia/Tokyo', code);
    assert.equal(warnings.length, 1, code);
    assert.match(warnings[0]!, /\.db.*UTC\+09:00 in this application, but UTC\+00:00 on the leader.*Set the same TZ/);
  }
});

test('the warning covers zones that differ only in summer, and changes no result', async t => {
  const runIn = await startLeader(t);
  const summer = `SELECT time('2027-07-01 12:00', 'localtime')`;
  const code = `const db = new Database('plain.db');
    console.log(db.transaction(() => db.prepare("${summer}").pluck().get())())`;
  const { stdout, warnings } = await runIn('Europe/London', code);
  assert.deepEqual([stdout.trim(), warnings.length], ['13:00:00', 1]);
});

test('no driver warns if the offsets are equal, or if UTC is only a value', async t => {
  const runIn = await startLeader(t);
  const inBothDrivers = (file: string, sql: string): string =>
    `new Database('${file}').prepare("${sql}").run(); new sqlite3.Database('${file}').run("${sql}")`;
  const converts = inBothDrivers('local.db', `INSERT INTO t VALUES (${LOCAL})`);
  assert.deepEqual((await runIn('Africa/Abidjan', converts)).warnings, []);
  const stores = inBothDrivers('plain.db', "INSERT INTO t VALUES (datetime('now'), 'UTC')");
  assert.deepEqual((await runIn('Asia/Tokyo', stores)).warnings, []);
});
