/** Under `run` or the hook, the application cannot write to a database that a failover would lose. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { test, type TestContext } from 'node:test';
import { HookReports } from '../../src/supervisor/evidence.ts';
import { Child } from '../support/child.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { Machine, outputOf } from './machine.ts';

const HELPERS = `const refused = open => assert.throws(open, /cannot open \\S+ for writing.*--local/);`;

/** The environment is that of an instance. These applications open no replicated database, so they need no node. */
function instance(t: TestContext): { machine: Machine; reports: HookReports } {
  const directory = temporaryDirectory(t);
  const machine = new Machine(t, '127.0.0.1:1', {
    DQLITE_SUPERVISED: '1',
    DQLITE_INSTANCE: directory,
    DQLITE_LOCAL: 'cache/**',
    TMPDIR: temporaryDirectory(t),
  });
  machine.install('sqlite3', 'exports.Database = class { backup() {} }; exports.Statement = class {};');
  return { machine, reports: new HookReports(directory) };
}

test('an unlisted database opens only for reading, unless it is local, temporary or in memory', async t => {
  const { machine, reports } = instance(t);
  const application = machine.start(`${HELPERS}
    const sqlite3 = require('sqlite3');
    const temporary = require('os').tmpdir();
    refused(() => new Database('other.db'));
    new Database('other.db', { readonly: true });
    refused(() => new Database('other.db', { fileMustExist: true }));
    new Database('file:other.db?mode=ro');
    refused(() => new Database('file:other.db?mode=rw'));
    new sqlite3.Database('other.db', sqlite3.OPEN_READONLY);
    refused(() => new sqlite3.Database('other.db', sqlite3.OPEN_READWRITE));
    refused(() => new sqlite3.Database('other.db', () => {}));
    const { DatabaseSync } = require('node:sqlite');
    refused(() => new DatabaseSync('other.db'));
    fs.writeFileSync('other.db', '');
    new DatabaseSync('other.db', { readOnly: true });
    for (const name of [':memory:', '', 'cache/pages.db', temporary + '/scratch.db']) new Database(name);
    fs.symlinkSync(process.cwd(), temporary + '/link');
    refused(() => new Database(temporary + '/link/other.db'));
    for (let i = 0; i < 101; i++) new Database('read-' + i + '.db', { readonly: true });
    refused(() => new Database('late.db'));`);
  assert.match(await outputOf(application), /^dqlite-node: cannot open \S+other\.db for writing/m);
  assert.ok(reports.unlistedDatabases.includes(machine.at('other.db')));
});

test('a local database attaches an unlisted one only for reading', async t => {
  const application = instance(t).machine.start(`${HELPERS}
    const db = new Database(':memory:');
    refused(() => db.prepare("ATTACH 'other.db' AS other"));
    refused(() => db.prepare('ATTACH DATABASE ? AS other', 'other.db'));
    db.prepare("ATTACH 'file:other.db?mode=ro' AS other");
    db.prepare("ATTACH 'cache/' || ? AS other", 'pages.db');
    db.prepare('ATTACH ? AS ?', ':memory:', 'other');
    db.prepare("VACUUM INTO 'backup.db'");`);
  await outputOf(application);
});

test('a temporary directory that contains a replicated database is not exempt', async t => {
  const { machine } = instance(t);
  await outputOf(machine.start(`${HELPERS} refused(() => new Database('other.db'));`, { TMPDIR: machine.directory }));
});

test('a command under exec may write to an unlisted database', async t => {
  await outputOf(instance(t).machine.start(`new Database('export.db');`, { DQLITE_INSTANCE: undefined }));
});

test('without a supervisor, the error names the variables, and a package manager is exempt', async t => {
  const machine = new Machine(t, '127.0.0.1:1', { DQLITE_LOCAL: 'cache.db', TMPDIR: temporaryDirectory(t) });
  const code = `new Database('cache.db'); assert.throws(() => new Database('app.db'), /DQLITE_REPLICATE.*DQLITE_LOCAL/);`;
  await outputOf(machine.start(code));
  writeFileSync(machine.at('npm-cli.js'), "new (require('better-sqlite3'))('index.db')");
  const env = { DQLITE_REPLICATE: 'data/app.db', TMPDIR: temporaryDirectory(t) };
  const args = ['--import', 'dqlite-node/register', 'npm-cli.js'];
  await outputOf(new Child(t, process.execPath, args, { cwd: machine.directory, env }));
});

/** Runs a program once under `run` without `--replicate`, and returns what it has printed. */
async function superviseOnce(t: TestContext, flags: readonly string[], command: readonly string[]): Promise<string> {
  const args = [MAIN, 'run', '--address', `127.0.0.1:${await freePort()}`, ...flags, '--', ...command];
  // The temporary directory is not exempt, because the application is in it.
  const supervisor = new Child(t, process.execPath, args, { cwd: temporaryDirectory(t) });
  const line = await supervisor.line(/^result /, 60_000);
  supervisor.signal('SIGTERM');
  await supervisor.end(60_000);
  return line;
}

const OPEN_EACH = `
  const results = ['app.db', 'cache.db'].map(file => {
    try { new (require('node:sqlite').DatabaseSync)(file); return 'opened'; } catch { return 'refused'; }
  });
  console.log('result', ...results); setInterval(() => {}, 1000)`;

test('run without --replicate rejects a database that is not declared as local', async t => {
  assert.equal(
    await superviseOnce(t, ['--local', 'cache.db'], [process.execPath, '-e', OPEN_EACH]),
    'result refused opened',
  );
});

test('run without --replicate starts a program that cannot load the hook', async t => {
  const command = [process.execPath, '--no-require-module', '-e', OPEN_EACH];
  assert.equal(await superviseOnce(t, [], command), 'result opened opened');
});
