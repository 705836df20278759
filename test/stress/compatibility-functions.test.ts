/** Databases of 0.9.1 whose schemas call an application's function that has the name of a built-in search function. */

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { releaseFolder, releaseOf } from '../support/builds/earlier-versions.ts';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const CALLS = ['casefold(a)', 'unaccent(a)', "a REGEXP 'b'", 'vector(a)', 'vector_distance_cos(a, a)'];

const schemasOf = (call: string): string[] => [
  `CREATE TABLE t (a, b); CREATE INDEX i ON t ((${call}))`,
  `CREATE TABLE t (a, b); CREATE INDEX i ON t (a) WHERE ${call}`,
  `CREATE TABLE t (a, b, CHECK ((${call}) = 7))`,
  `CREATE TABLE t (a, b AS (${call}) STORED)`,
  `CREATE TABLE t (a, b AS (${call}))`,
  `CREATE TABLE t (a, b DEFAULT (${call.replaceAll(/\ba\b/g, "'[1]'")}))`,
  `CREATE TABLE t (a, b); CREATE VIEW v AS SELECT ${call} AS b FROM t`,
  `CREATE TABLE t (a, b); CREATE TRIGGER r AFTER INSERT ON t BEGIN UPDATE t SET b = ${call}; END`,
];
const SCHEMAS = CALLS.flatMap(schemasOf);

/** Creates the databases, or prints what a connection with the functions and a client without them can do. */
const PROGRAM = `
  import Database from 'dqlite-node/sync';
  import { connect } from 'dqlite-node/client';
  const [mode, address] = process.argv.slice(2);
  const statements = ["INSERT INTO t (a) VALUES ('[1]') RETURNING a", 'SELECT a FROM t', 'SELECT b FROM t', 'SELECT b FROM v', 'PRAGMA integrity_check'];
  const withoutHint = error => /(?:no such|unknown) (?:function|table): \\w+/.exec(error.message)?.[0].toLowerCase() ?? error.message;
  for (const [i, schema] of ${JSON.stringify(SCHEMAS)}.entries()) {
    const db = new Database('db' + i, { address, directory: 'data' });
    for (const name of ['casefold', 'unaccent', 'regexp', 'vector', 'vector_distance_cos'])
      db.function(name, { deterministic: true, varargs: true }, () => 7);
    if (mode === 'create') {
      db.exec(schema + "; INSERT INTO t (a) VALUES ('[2]')");
      continue;
    }
    const client = await connect({ servers: [address], database: 'db' + i });
    const callers = { without: async sql => await client.query(sql), with: async sql => db.prepare(sql).all() };
    for (const sql of statements)
      for (const [caller, query] of Object.entries(callers))
        console.log(schema, '|', caller, sql, await query(sql).then(JSON.stringify, withoutHint));
    await client.close();
  }`;

test('such a schema behaves as in 0.9.1, with and without the function', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const [earlier, current] = [releaseFolder(releaseOf('0.9.1')), ROOT].map(folder => {
    const project = temporaryDirectory(t);
    mkdirSync(path.join(project, 'node_modules'));
    symlinkSync(folder, path.join(project, 'node_modules/dqlite-node'));
    writeFileSync(path.join(project, 'program.mjs'), PROGRAM);
    return project;
  }) as [string, string];
  const linesOf = async (cwd: string, mode: string): Promise<string[]> => {
    const { code, stdout, stderr } = await run(t, process.execPath, ['program.mjs', mode, address], {
      cwd,
      deadlineMs: 120_000,
    });
    assert.equal(code, 0, stderr);
    return stdout.split('\n');
  };
  await linesOf(earlier, 'create');
  cpSync(path.join(earlier, 'data'), path.join(current, 'data'), { recursive: true });
  const lines = await linesOf(current, 'use');
  assert.deepEqual(lines, await linesOf(earlier, 'use'));
  assert.equal(lines.filter(line => /\| with PRAGMA.*"ok"/.test(line)).length, SCHEMAS.length);
});
