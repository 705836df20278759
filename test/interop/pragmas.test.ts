/**
 * Reads and sets every pragma of either SQLite build, on a C node and on ours. Every rejection is compared with the
 * compatibility page.
 */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { SQLITE_AUTH } from '../../src/base/lib/sqlite-codes.ts';
import { Child } from '../support/child.ts';
import { Connection, Failure } from '../support/client/connection.ts';
import { compileCNode } from '../support/cluster/peers.ts';
import { serve } from '../support/cluster/serve.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

/** Sizes exceed our limits. The file settings keep their values, because any other crashes C dqlite 1.11.1. */
const ARGUMENTS: readonly (readonly [names: RegExp, value: string])[] = [
  [/^journal_mode$/, 'wal'],
  [/^page_size$/, '4096'],
  [/^locking_mode$/, 'normal'],
  [/^encoding$/, "'UTF-8'"],
  [/_directory$/, "''"],
  [/^temp_store$/, 'memory'],
  [/^index_x?info$/, 'i'],
  [/^(table_|foreign_key_|index_list|integrity_check|quick_check)/, 't'],
  [/(_size|_limit|_count)$/, '1000000000'],
  [/./, '0'],
];

/** Our SQLite build omits these, so they return nothing. */
const NOT_BUILT = ['default_cache_size', 'encoding'];

/** The pragmas for which the compatibility page gives a reason. `name=` means that only setting it is rejected. */
function documentedRejections(): string[] {
  const page = readFileSync(path.join(ROOT, 'docs/reference/compatibility.md'), 'utf8');
  const rows = [...page.matchAll(/^\| (.+) \| Rejected with 23 \| \S.+ \|$/gm)];
  return rows.flatMap(row => row[1]!.replaceAll('`', '').split(', '));
}

/** Returns `rejected`, `done`, or the columns of the rows. EXEC comes first, because a write in QUERY crashes 1.11.1. */
async function outcomeOf(connection: Connection, sql: string): Promise<string> {
  try {
    await connection.exec(sql);
    return 'done';
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    if (error.code === SQLITE_AUTH) return 'rejected';
    assert.match(error.message, /another row available|rows yielded/, sql);
    // C dqlite 1.17.3, 1.18.1 and cowsql fail this read in QUERY too.
    if (sql === 'PRAGMA journal_mode') return 'rows';
    return `rows of ${(await connection.queryTyped(sql)).columns.join(', ')}`;
  }
}

test('every pragma has the same outcome as on C dqlite, or a documented reason for its rejection', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const program = await compileCNode(t, temporaryDirectory(t));
  await new Child(t, program, [temporaryDirectory(t), '1', address, '1000']).line(/^ready/);
  const node = await serve(t, { directory: temporaryDirectory(t) });
  const connect = (): Promise<[ours: Connection, theirs: Connection]> =>
    Promise.all([Connection.open(node.address, 'x.db'), Connection.open(address, 'x.db')]);
  const documented = documentedRejections();
  const names = new Set(documented.map(name => name.replace('=', '')));
  for (const connection of await connect()) {
    await connection.exec('CREATE TABLE t (a); CREATE INDEX i ON t (a)');
    const listed = await connection.query('PRAGMA pragma_list');
    assert.ok(listed.length > 50);
    for (const [name] of listed) names.add(name as string);
    connection.close();
  }
  const differences: string[] = [];
  for (const name of names) {
    // One pragma must not affect the next.
    const [ours, theirs] = await connect();
    const [, value] = ARGUMENTS.find(([pattern]) => pattern.test(name))!;
    for (const sql of [`PRAGMA ${name}`, `PRAGMA ${name} = ${value}`, `PRAGMA main.${name} = ${value}`]) {
      let expected: string;
      if (documented.includes(name) || (sql.includes('=') && documented.includes(`${name}=`))) expected = 'rejected';
      else expected = NOT_BUILT.includes(name) ? 'done' : await outcomeOf(theirs, sql);
      const actual = await outcomeOf(ours, sql);
      if (actual !== expected) differences.push(`${sql}: ${actual}, expected ${expected}`);
    }
    ours.close();
    theirs.close();
  }
  assert.deepEqual(differences, []);
  await node.stop();
});
