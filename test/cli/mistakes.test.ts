/** Mistakes that new users make: the error names the mistake, and what to do. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, test } from 'node:test';
import { connect, type DqliteError } from '../../src/client/index.ts';
import { Child } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { serve, serveArguments } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const commandLine = new CommandLine({ after });

test('reports a secret file that does not exist', async t => {
  const directory = temporaryDirectory(t);
  const file = path.join(directory, 'no.secret');
  const { code, stderr } = await commandLine.run(serveArguments({ directory, args: ['--secret-file', file] }));
  assert.equal(stderr, `dqlite-node: ${file} cannot be read: no such file or directory (ENOENT)\n`);
  assert.equal(code, 1);
});

test('sql does not mistake a statement for the database name when the name is omitted', async () => {
  for (const text of ['SELECT 1', 'vacuum', '.tables', '  WITH x AS (VALUES (1)) SELECT * FROM x']) {
    const { code, stderr } = await commandLine.run(['sql', '-s', '127.0.0.1:1', text]);
    assert.equal(code, 2, text);
    assert.ok(stderr.startsWith(`"${text}" looks like SQL: put the database name before it`), stderr);
  }
  // These are names. Nothing listens there.
  for (const name of ['selection', 'my data.db', './app.db']) {
    assert.match((await commandLine.run(['sql', '-s', '127.0.0.1:1', name])).stderr, /no leader found/);
  }
});

test('bootstrap reports which node it is waiting for', async t => {
  const [address, missing] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const args = ['--join', `${address},${missing}`];
  const node = await serve(t, { directory: temporaryDirectory(t), address, args });
  const found = new Child(t, process.execPath, [MAIN, 'bootstrap', '-s', `${address},${missing}`]);
  const line = await found.line(/^waiting/);
  assert.match(
    line,
    new RegExp(`^waiting, up to 60s: ${missing} is not waiting to be bootstrapped.* connection refused`),
  );
  assert.doesNotMatch(node.child.stderr, /a client changes the cluster/);
});

test('bootstrap reports that a node without --join has already bootstrapped its own cluster', async t => {
  const { address } = await serve(t, { directory: temporaryDirectory(t) });
  const { code, stdout } = await commandLine.run(['bootstrap', '-s', address]);
  assert.equal(code, 0);
  assert.match(stdout, /nothing was changed\n\S+ is the only member of the cluster so far\. .*\n.*--join/);
});

test('explains the mistake when the --http and --address ports are confused', async t => {
  const node = await serve(t, { directory: temporaryDirectory(t), args: ['--http', '127.0.0.1:0'] });
  const http = (await node.child.line(/^http /)).slice('http '.length);

  const { code, stderr } = await commandLine.run(['sql', '-s', http, 'app.db', 'SELECT 1']);
  assert.equal(code, 1);
  assert.match(
    stderr,
    new RegExp(`: ${http} is an HTTP port\n {2}hint: connect to the node's --address, not its --http`),
  );

  const response = await fetch(`http://${node.address}/app/query`, { method: 'POST', body: '{"sql":"SELECT 1"}' });
  assert.equal(response.status, 400);
  assert.match(await response.text(), /^This port serves the dqlite protocol\. For HTTP, start the node with --http/);
  await node.stop();
  assert.match(node.child.stderr, /msg="a connection was refused" .*the client sent HTTP to the dqlite protocol port/);
});

test('rejects ATTACH and storage settings, each with its own hint', async t => {
  const { address } = await serve(t, { directory: temporaryDirectory(t) });
  await using db = await connect({ servers: [address], database: 'app.db' });
  await assert.rejects(db.exec('PRAGMA journal_mode = WAL'), (error: DqliteError) => {
    assert.equal(error.sqliteName, 'SQLITE_AUTH');
    return error.hint!.startsWith('remove the statement: storage settings');
  });
  await assert.rejects(db.exec("/* a */ attach 'other.db' AS other"), {
    sqliteName: 'SQLITE_AUTH',
    hint: 'ATTACH is not supported',
  });
});

test('the CLI suggests the right command when an SQL or CSV file is passed to the wrong command', async t => {
  const sql = await commandLine.run(['sql', '-s', '127.0.0.1:1', 'app.db', 'dump.sql']);
  assert.match(sql.stderr, /^"dump\.sql" looks like a file name: use < dump\.sql to run the file as a script\n/);
  const file = path.join(temporaryDirectory(t), 'people.csv');
  writeFileSync(file, 'id,name\n1,Ada\n');
  const { stderr } = await commandLine.run(['import', '-s', '127.0.0.1:1', 'app.db', file]);
  assert.match(
    stderr,
    /not an SQLite database\n {2}hint: use "dqlite-node sql" to load an SQL script .* or a CSV file/,
  );
});

test('help COMMAND prints the help of that command', async () => {
  assert.match((await commandLine.run(['help', 'fork'])).stdout, /^dqlite-node fork /);
});
