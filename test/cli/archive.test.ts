/** Point-in-time recovery with the CLI and an archive directory. */

import assert from 'node:assert/strict';
import { cpSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { openPast } from '../../src/recovery/point-in-time/index.ts';
import { tryArchive } from '../support/archive/accident.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { freePort } from '../support/ports.ts';
import { serve } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';

test('the archive commands work with a directory archive', async t => {
  await tryArchive(t, path.join(temporaryDirectory(t), 'archive'));
});

test('undo --missing keeps all existing rows and lists the rows whose keys are already in use', async t => {
  const { dqliteNode } = new CommandLine(t);
  const folder = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const archive = path.join(folder, 'archive');
  await serve(t, { directory: path.join(folder, 'data'), address, args: ['--archive', archive] });
  const sql = async (text: string): Promise<string> => {
    const { code, stdout, stderr } = await dqliteNode('sql', '-s', address, 'shop.db', text);
    assert.equal(code, 0, stderr);
    return stdout;
  };
  await sql('CREATE TABLE payment (id INTEGER PRIMARY KEY, cents INT, code TEXT UNIQUE)');
  await sql('CREATE TABLE tea (name TEXT); CREATE TABLE price (tea TEXT PRIMARY KEY, cents INT) WITHOUT ROWID');
  await sql(
    "INSERT INTO tea VALUES ('Assam'), ('Sencha'), ('Assam'); INSERT INTO price VALUES ('Assam', 1), ('Sencha', 2)",
  );
  await sql("INSERT INTO payment VALUES (1, 100, 'a'), (2, 200, 'b'), (3, 300, 'c'), (4, 400, 'd')");
  await sql('BEGIN; DELETE FROM payment; DELETE FROM tea; DELETE FROM price; COMMIT');
  await sql("INSERT INTO payment (cents, code) VALUES (7, 'x'), (8, 'd')");
  await sql("INSERT INTO tea VALUES ('Earl Grey'); INSERT INTO price VALUES ('Assam', 9)");

  const found = await dqliteNode('undo', '-s', address, 'shop.db', '--find');
  const entries = [...found.stdout.matchAll(/^ {2}entry (\d+), \d{4}-\d\d-\d\dT\S+Z: \d+ pages?$/gm)].map(
    match => match[1]!,
  );
  // After the DELETE there were three writes.
  const before = String(Number(entries[3]) - 1);
  assert.match(
    found.stdout,
    new RegExp(`use the previous entry: --\\w+ ${Number(entries[0]) - 1} is the state before entry ${entries[0]}`),
  );
  const listed = await dqliteNode('restore', '--from', archive, '--list', '--database', 'shop.db', '--at', before);
  assert.match(listed.stdout, new RegExp(`newest first:\n {2}entry ${before}, `));

  const tables = ['--table', 'payment', '--table', 'tea', '--table', 'price'];
  const undo = ['undo', '-s', address, 'shop.db', '--to', before, ...tables];
  const preview = await dqliteNode(...undo);
  assert.match(
    preview.stdout,
    /payment: 2 deleted rows will be restored, 2 changed rows will be reverted\n[^]*add --missing/,
  );
  assert.ok(preview.stderr.includes(`dqlite-node ${undo.join(' ')} --yes\n`), preview.stderr);

  const now =
    "SELECT group_concat(id || code, ' ' ORDER BY id) FROM payment; SELECT group_concat(name, ' ') FROM tea; SELECT * FROM price";
  // The second run finds nothing to do.
  for (let i = 0; i < 2; i++) {
    const { stdout, stderr } = await dqliteNode(...undo, '--missing', '--yes');
    assert.match(
      stdout,
      /note: payment: .* already in use: id 1; id 2; id 4\nnote: price: .* already in use: tea 'Assam'\n/,
      stderr,
    );
    assert.doesNotMatch(stdout, /will be deleted|add --missing/);
    assert.equal(await sql(now), '1x 2d 3c\nEarl Grey Assam Sencha Assam\nAssam|9\nSencha|2\n');
  }
  await sql('DROP TABLE tea; ALTER TABLE price RENAME tea TO name');
  assert.equal((await dqliteNode(...undo.slice(0, 6), '--table', 'tea', '--missing', '--yes')).code, 0);
  assert.equal(await sql('SELECT count(*) FROM tea'), '3\n');
  const other = await dqliteNode(...undo.slice(0, 6), '--table', 'price', '--missing', '--yes');
  assert.match(other.stderr, /price was altered after the restore point/);
});

test('after a node is rolled back to a directory copy, restore returns the new history, or the old history if given a time', async t => {
  const { dqliteNode } = new CommandLine(t);
  const folder = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const [archive, original, copy] = ['archive', 'data', 'copy'].map(name => path.join(folder, name)) as [
    string,
    string,
    string,
  ];
  const runWith = async (directory: string, sql: string): Promise<void> => {
    const node = await serve(t, { directory, address, args: ['--archive', archive] });
    assert.equal((await dqliteNode('sql', '-s', address, 'app.db', sql)).code, 0);
    assert.match((await dqliteNode('verify', '-s', address)).stdout, /the archive matches the databases/);
    await node.stop();
  };
  const restored = async (at?: Date): Promise<unknown> => {
    const past = await openPast({ archive, at });
    const db = past.connect('app.db');
    const [row] = await db.sql`SELECT group_concat(day, ' ') AS days FROM visit`;
    await db.close();
    await past.close();
    return row!['days'];
  };
  await runWith(original, "CREATE TABLE visit (day); INSERT INTO visit VALUES ('shared')");
  cpSync(original, copy, { recursive: true });
  await runWith(original, "INSERT INTO visit VALUES ('abandoned'); INSERT INTO visit VALUES ('too')");
  const before = new Date();
  await runWith(copy, "INSERT INTO visit VALUES ('new')");
  assert.deepEqual([await restored(), await restored(before)], ['shared new', 'shared abandoned too']);
  await runWith(copy, "INSERT INTO visit VALUES ('later')");
  assert.equal(await restored(), 'shared new later');
  const { stdout } = await dqliteNode('restore', '--from', archive, '--list');
  assert.match(
    stdout,
    /^cluster \w+\nentries 1 to .*\nAt \S+ the cluster was reverted to older data.*\n {2}entries 1 to .*\n$/,
  );
});

test('restore explains what is wrong with invalid arguments', async t => {
  const { dqliteNode } = new CommandLine(t);
  const folder = temporaryDirectory(t);
  const file = path.join(folder, 'keys');
  writeFileSync(file, 'only one line\n');
  const cases: [string[], RegExp][] = [
    [['--list'], /no archive location: use --from/],
    [['--from', folder, '--list'], /has no archive/],
    [['--from', folder, '--at', '24.12.2026', 'x'], /--at: the order of day and month in "24.12.2026" is ambiguous/],
    [
      ['--from', folder, file],
      /keys is a file, but restoring all databases requires a directory\n {2}hint: .*--database NAME FILE/,
    ],
    [['--from', folder, '--dir', 'x', '--address', '9001'], /--address: .*expected host:port/],
    [['--from', 's3:/bucket', '--list'], /invalid archive location "s3:\/bucket"\n {2}hint: .*s3:\/\/bucket\/path/],
    [['--from', 'https://host/bucket', '--list'], /invalid archive location/],
    [['--from', folder, '--dir', 'x'], /--dir requires --address/],
    [
      ['--from', 's3://bucket', '--s3-keys-file', file, '--list'],
      /contains no S3 credentials\n {2}hint: put the access key on the first line/,
    ],
    [['--from', 's3://', '--s3-keys-file', file, '--list'], /invalid archive location "s3:\/\/"/],
  ];
  for (const [words, message] of cases) {
    const { code, stderr } = await dqliteNode('restore', ...words);
    assert.notEqual(code, 0);
    assert.match(stderr, message);
    assert.doesNotMatch(stderr, /only one/);
  }
});
