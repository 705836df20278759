/** Databases of 0.9.1 whose schemas call an application's function that has the name of a built-in search function. */

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { run } from '../support/child.ts';
import { dqliteNode } from '../support/cluster/serve.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { extractFixture } from '../support/release-fixtures.ts';

const SCHEMA_COUNT = 40;

/** Prints what a connection with the functions and a client without them can do. Database `dbN` has schema N of `schemas.json`. */
const PROGRAM = `
  import { readFileSync } from 'node:fs';
  import Database from 'dqlite-node/sync';
  import { connect } from 'dqlite-node/client';
  const [address] = process.argv.slice(2);
  const statements = ["INSERT INTO t (a) VALUES ('[1]') RETURNING a", 'SELECT a FROM t', 'SELECT b FROM t', 'SELECT b FROM v', 'PRAGMA integrity_check'];
  const withoutHint = error => /(?:no such|unknown) (?:function|table): \\w+/.exec(error.message)?.[0].toLowerCase() ?? error.message;
  for (const [i, schema] of JSON.parse(readFileSync('schemas.json', 'utf8')).entries()) {
    const db = new Database('db' + i, { address, directory: 'data' });
    for (const name of ['casefold', 'unaccent', 'regexp', 'vector', 'vector_distance_cos'])
      db.function(name, { deterministic: true, varargs: true }, () => 7);
    const client = await connect({ servers: [address], database: 'db' + i });
    const callers = { without: async sql => await client.query(sql), with: async sql => db.prepare(sql).all() };
    for (const sql of statements)
      for (const [caller, query] of Object.entries(callers))
        console.log(schema, '|', caller, sql, await query(sql).then(JSON.stringify, withoutHint));
    await client.close();
  }`;

test('such a schema behaves as in 0.9.1, with and without the function', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const cwd = extractFixture(t, '0.9.1-functions');
  mkdirSync(path.join(cwd, 'node_modules'));
  symlinkSync(ROOT, path.join(cwd, 'node_modules/dqlite-node'));
  writeFileSync(path.join(cwd, 'program.mjs'), PROGRAM);
  const directory = path.join(cwd, 'data');
  const [id] = readFileSync(path.join(directory, 'dqlite-node-id'), 'utf8').split(' ');
  const moved = await dqliteNode(
    t,
    'recover',
    '--dir',
    directory,
    '--member',
    `${id},${address},voter`,
    '--copy',
    '--yes',
  );
  assert.equal(moved.code, 0, moved.stderr);

  const { code, stdout, stderr } = await run(t, process.execPath, ['program.mjs', address], {
    cwd,
    deadlineMs: 120_000,
  });
  assert.equal(code, 0, stderr);
  const lines = stdout.split('\n');
  assert.deepEqual(lines, readFileSync(path.join(cwd, 'expected.txt'), 'utf8').split('\n'));
  assert.equal(lines.filter(line => /\| with PRAGMA.*"ok"/.test(line)).length, SCHEMA_COUNT);
});
