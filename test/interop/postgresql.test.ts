/** The recipe of docs/guides/postgresql.md moves a table from a real PostgreSQL. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import path from 'node:path';
import { postgresPool, postgresPrograms, startPostgres } from '../../scripts/bench/postgres.ts';
import { stop } from '../../scripts/bench/servers.ts';
import { connect } from '../../src/client/index.ts';
import { run } from '../support/child.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { workspace } from '../support/client/migrations.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const { address } = workspace();
const GUIDE = blocksOf('docs/guides/postgresql.md')
  .map(({ text }) => text)
  .join('');
const TITLES = [
  null,
  '',
  ' ',
  't',
  '\\x00',
  '\\.',
  '\\N',
  'NULL',
  ' "a", b ',
  'a\r\nb\rc\n',
  'Łódź 東京 🙂',
  '007',
  '\ufeffa',
];
const FILL = `CREATE TABLE ticket AS SELECT 9223372036854775807 - i AS id, ($1::text[])[i % ${TITLES.length} + 1] AS title,
  (ARRAY[true, false])[i % 3] AS is_open,
  (ARRAY['Infinity', '-Infinity', 5e-324, 1, sin(i) * 10::float8 ^ (i - 250), sin(i)]::float8[])[i % 7] AS score,
  nullif(i % 5, 0) * 12345678901234567890.10 AS price,
  substr(sha256(i::text::bytea), 1, nullif(i % 33, 1)) AS attachment,
  jsonb_build_object('a"', i) AS details, ARRAY['a,b', NULL, i::text] AS tags,
  timestamptz '2026-03-29 00:00+02' + nullif(i % 50, 0) * interval '1000.125 s' AS created_at
  FROM generate_series(1, 500) AS i`;

test('every value arrives unchanged', async t => {
  const programs = postgresPrograms();
  assert.ok(programs !== undefined, 'PostgreSQL is not installed');
  const cwd = temporaryDirectory(t);
  const server = await startPostgres(programs, cwd, { settings: ['timezone=Europe/Berlin'] });
  const pool = postgresPool(Number(server.address.split(':')[1]), server.secret, 1);
  let expected: unknown[];
  try {
    await pool.query(FILL, [TITLES]);
    const env = { PGPASSWORD: server.secret };
    const args = ['-X', `postgresql://postgres@${server.address}/postgres`, '-c', /^\\copy .*/m.exec(GUIDE)![0]];
    const exported = await run(t, path.join(programs, 'psql'), args, { cwd, env });
    assert.equal(exported.stdout, 'COPY 500\n', exported.stderr);
    expected = (await pool.query('SELECT * FROM ticket ORDER BY id')).rows;
  } finally {
    await pool.end();
    await stop(server);
  }
  await using db = await connect({ servers: [address()], database: 'app', integers: 'bigint' });
  await db.exec(`CREATE TABLE ticket (id INTEGER PRIMARY KEY, title TEXT, is_open INTEGER, score REAL, price TEXT,
    attachment BLOB, details TEXT, tags TEXT, created_at TEXT) STRICT`);
  const imported = await new CommandLine(t).run(['sql', '-s', address(), 'app', /"(\.import .*)"/.exec(GUIDE)![1]!], {
    cwd,
  });
  assert.deepEqual([imported.code, imported.stderr], [0, '']);
  const rows = await db.query('SELECT * FROM ticket ORDER BY id');
  const found = rows.map(({ id, is_open, attachment, details, tags, created_at, ...rest }) => ({
    ...rest,
    id: String(id),
    is_open: is_open === null ? null : is_open === 1n,
    attachment: attachment instanceof Uint8Array ? Buffer.from(attachment) : attachment,
    details: JSON.parse(String(details)),
    tags: JSON.parse(String(tags)),
    created_at: created_at && new Date(`${String(created_at)}Z`),
  }));
  assert.deepEqual(found, expected);
});
