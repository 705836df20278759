/** `dqlite-node import` and `export`, as far as they can be tested without SQLite's own programs. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import Database from '../../src/drivers/sync/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { readContent } from '../support/cluster/content.ts';
import { copyOf } from '../support/cluster/copies.ts';
import { freePort } from '../support/ports.ts';
import { serve, type ServedNode } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { Connection } from '../support/client/connection.ts';

test('import and export copy databases in and out of a cluster', async t => {
  const { dqliteNode } = new CommandLine(t);
  const folder = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const node: ServedNode = await serve(t, { directory: temporaryDirectory(t), address });
  const source = path.join(folder, 'source.db');

  await t.test('a database dumped from a directory is unchanged after import, export and a second import', async () => {
    const dumped = await dqliteNode('inspect', '--dump', copyOf(t, 'three-node-clean/node2'), 'demo', source);
    assert.equal(dumped.code, 0, dumped.stderr);
    const first = await dqliteNode('import', '-s', address, 'first', source);
    assert.deepEqual([first.code, first.stderr], [0, '']);
    assert.equal(first.stdout, `first: 2 tables with 59 rows imported from ${source}\n`);
    const out = path.join(folder, 'out.db');
    const exported = await dqliteNode('export', '--servers', `127.0.0.1:1,${address}`, 'first', out);
    assert.match(exported.stdout, /^first: \d+ pages written to /, exported.stderr);
    const second = await dqliteNode('import', '-s', address, 'second', out);
    assert.equal(second.code, 0, second.stderr);
    const content = await readContent(address, 'first');
    assert.deepEqual([...content.tables.keys()], ['big', 'model']);
    assert.deepEqual(await readContent(address, 'second'), content);
  });

  await t.test('imports a table with 300 columns, more than the parameter limit of a request', async () => {
    const client = await Connection.open(address, 'wide');
    const columns = Array.from({ length: 300 }, (_, column) => `c${column}`).join(', ');
    await client.exec(`CREATE TABLE wide (${columns})`);
    for (const value of [
      '1.0',
      "'it''s'",
      "x'00ff'",
      'NULL',
      '-9223372036854775808',
      '9e999',
      "CAST(x'610062' AS TEXT)",
    ]) {
      await client.exec(`INSERT INTO wide VALUES (${Array.from({ length: 300 }, () => value).join(', ')})`);
    }
    await client.exec('CREATE VIEW first AS SELECT c0 FROM wide -- and no more');
    client.close();
    const out = path.join(folder, 'wide.db');
    assert.equal((await dqliteNode('export', '-s', address, 'wide', out)).code, 0);
    const imported = await dqliteNode('import', '-s', address, 'wide again', out);
    assert.equal(imported.code, 0, imported.stderr);
    assert.deepEqual(await readContent(address, 'wide again'), await readContent(address, 'wide'));
    const check = await Connection.open(address, 'wide again');
    assert.deepEqual(await check.values('SELECT DISTINCT hex(c299), typeof(c299) FROM wide WHERE rowid = 7'), [
      ['610062', 'text'],
    ]);
    check.close();
  });

  await t.test('import --replace is atomic', async () => {
    const content = await readContent(address, 'first');
    const cut = path.join(folder, 'cut-off.db');
    const whole = readFileSync(source);
    writeFileSync(cut, whole.subarray(0, whole.length - 4096));
    const damaged = path.join(folder, 'damaged.db');
    writeFileSync(damaged, Buffer.from(whole).fill(0x5a, 4096, 8192));
    for (const file of [cut, damaged, path.join(folder, 'missing')]) {
      const { code, stdout } = await dqliteNode('import', '-s', address, '--replace', 'first', file);
      assert.deepEqual([code, stdout], [1, ''], file);
      assert.deepEqual(await readContent(address, 'first'), content);
    }
    const refused = await dqliteNode('import', '-s', address, 'first', source);
    assert.match(refused.stderr, /the database is not empty: it contains model, big\n {2}hint: .*--replace/);
    const wide = await dqliteNode('import', '-s', address, '--replace', 'first', path.join(folder, 'wide.db'));
    assert.deepEqual([wide.code, wide.stderr], [0, '']);
    assert.deepEqual(await readContent(address, 'first'), await readContent(address, 'wide'));
    assert.equal((await dqliteNode('import', '-s', address, '--replace', 'first', source)).code, 0);
    assert.deepEqual(await readContent(address, 'first'), content);
  });

  await t.test('rejects files that are not databases, and database names that do not exist', async () => {
    const cases: readonly (readonly [name: string, content: Buffer | undefined, message: RegExp])[] = [
      [
        'text',
        Buffer.from('key,value\n1,2\n'),
        /the file is not an SQLite database\n {2}hint: use "dqlite-node sql" to load an SQL script/,
      ],
      [
        'noise',
        Buffer.from('x\0'.repeat(100)),
        /the file is not an SQLite database\n {2}hint: if the database is encrypted/,
      ],
      ['cut', readFileSync(source).subarray(0, 5000), /the file cannot be read: .*malformed/],
      ['missing', undefined, /missing cannot be opened: no such file or directory \(ENOENT\)$/m],
    ];
    for (const [name, content, message] of cases) {
      const file = path.join(folder, name);
      if (content !== undefined) writeFileSync(file, content);
      const { code, stdout, stderr } = await dqliteNode('import', '-s', address, 'none', file);
      assert.deepEqual([code, stdout], [1, ''], `${name}: ${stderr}`);
      assert.match(stderr, message);
    }
    const out = path.join(folder, 'nothing.db');
    const unknown = await dqliteNode('export', '-s', address, 'unknown', out);
    assert.equal(unknown.code, 1);
    assert.match(unknown.stderr, /has no database "unknown"\n/);
    assert.match((await dqliteNode('export', '-s', address, 'first', source)).stderr, /source\.db already exists/);
    assert.ok(!readdirSync(folder).includes('nothing.db'));
  });

  await t.test('notes the expression indexes of an older SQLite, and its command repairs them', async () => {
    const file = path.join(folder, 'expressions.db');
    const importAs = async (database: string, content: Buffer, version?: number): Promise<string> => {
      if (version !== undefined) content.writeUInt32BE(version, 96);
      writeFileSync(file, content);
      const { code, stdout, stderr } = await dqliteNode('import', '-s', address, database, file);
      assert.equal(code, 0, stderr);
      return stdout;
    };
    const schema = `CREATE TABLE t (a, virtual AS (a + 1), stored AS (a + 2) STORED); INSERT INTO t VALUES (1);
      CREATE INDEX on_column ON t (a); CREATE INDEX on_stored ON t (stored)`;
    const indexes = "CREATE INDEX on_virtual ON t (a, virtual); CREATE INDEX on_expression ON t (a || 'old')";
    const fileWith = (sql: string): Buffer => new Database(':memory:').exec(sql).serialize();
    assert.doesNotMatch(await importAs('plain', fileWith('CREATE TABLE t (a UNIQUE)'), 3_040_001), /note/);
    assert.doesNotMatch(await importAs('current', fileWith(`${schema}; ${indexes}`)), /note/);
    const rebuilt = await importAs('rebuilt', fileWith(`PRAGMA page_size = 1024; ${schema}; ${indexes}`), 3_040_001);
    assert.doesNotMatch(rebuilt, /dqlite-node check/);

    // Changing the expression makes the index's entries stale.
    const stale = fileWith(`${schema}; ${indexes}`);
    stale.write("'new'", stale.indexOf("'old'"));
    const note =
      /^note: .* SQLite 3\.40\.1, .*: "on_expression", "on_virtual", "t"\."stored"\. Run "dqlite-node check"/m;
    assert.match(await importAs('stale', stale, 3_040_001), note);
    const [repair] = /^REINDEX .*(?=;$)/m.exec((await dqliteNode('check', '-s', address, 'stale')).stdout)!;
    const lookup = "SELECT count(*) FROM t WHERE a || 'new' = '1new'";
    const repaired = await dqliteNode('sql', '-s', address, 'stale', `${lookup}; ${repair}; ${lookup}`);
    assert.equal(repaired.stdout, '0\n1\n', repaired.stderr);
    assert.equal((await dqliteNode('export', '-s', address, '--force', 'rebuilt', file)).code, 0);
    assert.doesNotMatch(await importAs('exported', readFileSync(file)), /note/);
  });

  await node.stop();
});
