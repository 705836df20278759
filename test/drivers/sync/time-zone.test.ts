/** In the drop-in drivers, 'localtime' and 'utc' use the application's time zone. They warn if the leader cannot do that. */

import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { mainOf } from '../../support/builds/last-release.ts';
import { Child, run } from '../../support/child.ts';
import { connect } from '../../../src/client/index.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

process.env['TZ'] = 'UTC';
const LOCAL = "datetime('2027-01-04 20:00:00', 'localtime')";

/** A module that makes Node.js reject every named time zone, as an older time zone database rejects a new name. */
const WITHOUT_ZONES = `data:text/javascript,Intl.DateTimeFormat = class extends Intl.DateTimeFormat {
  constructor(locales, options) { if (options && options.timeZone) throw new RangeError('unknown zone'); super(locales, options); }
}`;

/** Starts a node in UTC. Returns a function that runs an application in a secondary process. */
async function startLeader(t: TestContext, leader: 'without zones' | Pick<NodeOptions, 'engine'>) {
  const options = { address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) };
  if (leader === 'without zones') {
    const args = ['serve', '--address', options.address, '--dir', options.directory];
    await new Child(t, process.execPath, ['--import', WITHOUT_ZONES, mainOf(ROOT), ...args]).line(/^ready /);
  } else {
    const node = await Node.start({ ...options, ...leader });
    t.after(() => node.close());
  }
  for (const [database, columns] of [
    ['plain.db', "at, zone DEFAULT 'UTC'"],
    ['local.db', `at DEFAULT (${LOCAL})`],
  ]) {
    await using db = await connect({ servers: [options.address], database: database! });
    await db.exec(`CREATE TABLE t (${columns})`);
  }
  return async (zone: string, code: string): Promise<{ stdout: string; warnings: string[] }> => {
    const program = `import Database from 'dqlite-node/sync';
      import sqlite3 from 'dqlite-node/sqlite3';
      import { connect } from 'dqlite-node/client';
      process.env.TZ = '${zone}';
      const LOCAL = ${JSON.stringify(LOCAL)};
      ${code}`;
    const env = { ...process.env, DQLITE_ADDRESS: options.address, DQLITE_DIRECTORY: options.directory };
    const result = await run(t, process.execPath, ['--input-type=module', '-e', program], { cwd: ROOT, env });
    assert.equal(result.code, 0, result.stderr);
    return { stdout: result.stdout, warnings: result.stderr.split('\n').filter(line => line.includes('time zone')) };
  };
}

/** Prints the distinct times that each way to run a statement returns or stores. */
const EVERY_PATH = `
  const db = new Database('local.db', { reads: 'leader' });
  const other = new sqlite3.Database('local.db');
  const ask = (method, ...args) =>
    new Promise((resolve, reject) => other[method](...args, (error, rows) => (error ? reject(error) : resolve(rows))));
  const MANY = \`WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 30000)
    SELECT datetime('2027-01-04 20:00:00', 'localtime', (i - i) || ' days') AS at FROM n\`;
  const times = [];
  db.prepare('INSERT INTO t DEFAULT VALUES').run();
  db.prepare("INSERT INTO t VALUES (datetime('2027-01-04 20:00:00', ?))").run('localtime');
  db.exec('INSERT INTO t DEFAULT VALUES; INSERT INTO t DEFAULT VALUES');
  db.exec('BEGIN; INSERT INTO t DEFAULT VALUES; COMMIT');
  times.push(db.prepare('INSERT INTO t DEFAULT VALUES RETURNING at').pluck().get());
  times.push(db.prepare('SELECT ' + LOCAL).pluck().get(), ...db.prepare(MANY).pluck().iterate());
  await ask('run', 'INSERT INTO t DEFAULT VALUES');
  await ask('exec', 'BEGIN; INSERT INTO t DEFAULT VALUES; INSERT INTO t ' + MANY + '; INSERT INTO t DEFAULT VALUES');
  times.push((await ask('get', 'SELECT ' + LOCAL + ' AS at')).at);
  await ask('run', 'COMMIT');
  times.push(...(await ask('all', MANY)).map(({ at }) => at), ...db.prepare('SELECT DISTINCT at FROM t').pluck().all());
  console.log([...new Set(times)].join());`;

for (const [where, engine] of [
  ['on its main thread', { maxFastMs: 60_000, maxFastWriteMs: 60_000 }],
  ['on runners', { maxFastMs: 0, maxFastWriteMs: 0 }],
  ['when statements move to a runner', { maxFastMs: 1, maxFastWriteMs: 1 }],
] as const) {
  test(`the leader uses the application's time zone ${where}`, async t => {
    const runIn = await startLeader(t, { engine });
    assert.deepEqual(await runIn('Asia/Tokyo', EVERY_PATH), { stdout: '2027-01-05 05:00:00\n', warnings: [] });
  });
}

test('the leader follows changes of TZ and daylight saving time, and keeps its own zone for the client', async t => {
  const runIn = await startLeader(t, {});
  const code = `
    const SQL = "SELECT time('2027-01-01 12:00', 'localtime'), time('2027-07-01 12:00', 'localtime'), time('2027-07-01 12:00', 'utc')";
    const statement = new Database('plain.db', { reads: 'leader' }).prepare(SQL).raw();
    const client = await connect({ servers: [process.env.DQLITE_ADDRESS], database: 'plain.db' });
    for (const zone of ['Europe/London', 'Asia/Kathmandu', 'America/St_Johns', 'JST-9', 'UTC']) {
      process.env.TZ = zone;
      console.log(statement.get().join() === new Database(':memory:').prepare(SQL).raw().get().join(), statement.get().join());
      if ((await client.query(SQL, [], { rows: 'array' })).join() !== '12:00:00,12:00:00,12:00:00') throw new Error(zone);
    }
    await client.close();`;
  const expected = [
    '12:00:00,13:00:00,11:00:00',
    '17:45:00,17:45:00,06:15:00',
    '08:30:00,09:30:00,14:30:00',
    '21:00:00,21:00:00,03:00:00',
    '12:00:00,12:00:00,12:00:00',
  ];
  assert.deepEqual(await runIn('UTC', code), {
    stdout: expected.map(times => `true ${times}\n`).join(''),
    warnings: [],
  });
});

test('if the leader does not know the zone, each driver warns once if SQL or the schema converts local time and the offsets differ', async t => {
  const runIn = await startLeader(t, 'without zones');
  for (const code of [
    "const db = new Database('plain.db'); for (const i of [1, 2]) db.prepare(`SELECT ${LOCAL}, ${i}`).get()",
    "new Database('plain.db').exec(`INSERT INTO t (at) VALUES (unixepoch('now', 'UTC'))`)",
    "new Database('local.db').prepare('INSERT INTO t DEFAULT VALUES').run()",
    "new sqlite3.Database('plain.db').get(`SELECT ${LOCAL}`, () => {})",
    "new sqlite3.Database('local.db').run('INSERT INTO t DEFAULT VALUES')",
  ]) {
    const { warnings } = await runIn('Asia/Tokyo', code);
    assert.equal(warnings.length, 1, code);
    assert.match(warnings[0]!, /\.db.*UTC\+09:00 in this application, but UTC\+00:00 on the leader.*set the same TZ/);
  }
});

test('the warning covers zones that differ only in summer, and changes no result', async t => {
  const runIn = await startLeader(t, 'without zones');
  const summer = `SELECT time('2027-07-01 12:00', 'localtime')`;
  const code = `const db = new Database('plain.db');
    console.log(db.transaction(() => db.prepare("${summer}").pluck().get())())`;
  const { stdout, warnings } = await runIn('Europe/London', code);
  assert.deepEqual([stdout.trim(), warnings.length], ['13:00:00', 1]);
});

test('no driver warns if the offsets are equal, or if UTC is only a value', async t => {
  const runIn = await startLeader(t, 'without zones');
  const inBothDrivers = (file: string, sql: string): string =>
    `new Database('${file}').prepare("${sql}").run(); new sqlite3.Database('${file}').run("${sql}")`;
  const converts = inBothDrivers('local.db', `INSERT INTO t VALUES (${LOCAL})`);
  assert.deepEqual((await runIn('Africa/Abidjan', converts)).warnings, []);
  const stores = inBothDrivers('plain.db', "INSERT INTO t VALUES (datetime('now'), 'UTC')");
  assert.deepEqual((await runIn('Asia/Tokyo', stores)).warnings, []);
});

test('the drivers warn once if SQL uses local time and TZ is a path or a POSIX rule', async t => {
  const runIn = await startLeader(t, {});
  const select = (file: string): string => `new Database('${file}').prepare('SELECT ' + LOCAL).get();`;
  const quiet = ['', ':UTC', 'UTC0', 'JST-9', ':/etc/localtime', 'Europe/Berlin'];
  const inQuietZones = quiet.map(zone => `process.env.TZ = '${zone}'; ${select(':memory:')}`).join('');
  const rule = 'CET-1CEST,M3.5.0,M10.5.0/3';
  assert.deepEqual((await runIn(rule, `new Database(':memory:').exec('SELECT 1'); ${inQuietZones}`)).warnings, []);
  for (const [zone, file] of [
    [rule, ':memory:'],
    [':/usr/share/zoneinfo/Europe/Berlin', 'plain.db'],
  ] as const) {
    const { warnings } = await runIn(zone, select(file).repeat(2));
    assert.equal(warnings.length, 1);
    assert.ok(warnings[0]!.includes(`TZ=${zone} is not an IANA time zone name`), warnings[0]);
  }
});
