/** The real drizzle-kit, with the setup of docs/guides/drizzle.md. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { CLIENTS, projectFrom, writeExamples } from '../support/builds/packages.ts';
import { run } from '../support/child.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import type { Scope } from '../support/temporary.ts';

const SCHEMA = `import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
export const ticket = sqliteTable('ticket', {
  id: integer().primaryKey({ autoIncrement: true }), title: text(), status: text().default('open'), priority: text(), owner: text(),
});
export const reply = sqliteTable('reply', { ticket: integer().references(() => ticket.id, { onDelete: 'cascade' }) });`;
const ADD = 'INSERT INTO search (rowid, title) VALUES (new.id, new.title);';
const REMOVE = "INSERT INTO search (search, rowid, title) VALUES ('delete', old.id, old.title);";
const TRIGGERS = `CREATE TRIGGER added AFTER INSERT ON ticket BEGIN ${ADD} END;
  CREATE TRIGGER removed AFTER DELETE ON ticket BEGIN ${REMOVE} END;
  CREATE TRIGGER changed AFTER UPDATE ON ticket BEGIN ${REMOVE} ${ADD} END;`;
const FILL = `INSERT INTO ticket (title, priority, owner) VALUES ('one', '1', 'Ada'), (NULL, '2', NULL), ('three', '3', NULL);
  DELETE FROM ticket WHERE id = 3; INSERT INTO reply VALUES (1), (1), (2)`;
const SECOND_CHOICE = '\u001b[B\r';

const edit = (file: string, change: (text: string) => string): void =>
  writeFileSync(file, change(readFileSync(file, 'utf8')));
const completeRebuild = (sql: string): string => sql + TRIGGERS;

async function setUp(t: Scope) {
  const cluster = await TestCluster.start(t, 1, { http: { address: '127.0.0.1:0' } });
  const { node } = await cluster.leader();
  const db = await node.connect('app');
  const cwd = projectFrom(t, 'drizzle-kit');
  writeExamples(cwd, 'docs/guides/drizzle.md');
  const [schema, out] = [path.join(cwd, 'schema.ts'), path.join(cwd, 'drizzle')];
  writeFileSync(schema, SCHEMA);
  const kit = async (...args: string[]): Promise<string> => {
    const program = ['--require', './terminal.cjs', path.join(CLIENTS, 'node_modules/drizzle-kit/bin.cjs')];
    const { stdout, stderr } = await run(t, process.execPath, [...program, ...args], { cwd, input: SECOND_CHOICE });
    return stdout + stderr;
  };
  /** Generates, edits and applies one migration. Returns the warnings. */
  const migrate = async (change = (sql: string) => sql, ...args: string[]): Promise<string[]> => {
    assert.match(await kit('generate', ...args), /Your SQL migration file/);
    edit(
      path.join(
        out,
        readdirSync(out)
          .sort()
          .findLast(name => name.endsWith('.sql'))!,
      ),
      change,
    );
    const warnings: string[] = [];
    assert.equal((await db.migrate(out, { warning: message => warnings.push(message) })).length, 1);
    return warnings;
  };
  const rows = (sql: string): Promise<unknown[][]> => db.query(sql, [], { rows: 'array' });
  await migrate();
  await db.once('key', async () => 'first');
  return { node, db, cwd, schema, kit, migrate, rows };
}

test('generate and migrate keep rows, children, search and ids through the life of a schema', async t => {
  const { db, schema, migrate, rows } = await setUp(t);
  await migrate(
    () => `CREATE VIRTUAL TABLE search USING fts5(title, content=ticket, content_rowid=id); ${TRIGGERS}`,
    '--custom',
  );
  await db.exec(FILL);
  let lastId = 3;
  for (const [from, to, change] of [
    ["'open'", "'new'", completeRebuild],
    ['priority: text()', 'priority: integer()', completeRebuild],
    ['owner:', 'assignee:', undefined],
    [
      'title: text()',
      'title: text().notNull()',
      (sql: string) => `UPDATE ticket SET title = '' WHERE title IS NULL; ${completeRebuild(sql)}`,
    ],
  ] as const) {
    edit(schema, text => text.replace(from, to));
    assert.deepEqual(await migrate(change), []);
    assert.deepEqual(await rows("INSERT INTO ticket (title) VALUES ('printer') RETURNING id, status"), [
      [++lastId, 'new'],
    ]);
    assert.deepEqual(await rows("SELECT rowid FROM search('printer')"), [[lastId]]);
    await db.exec('DELETE FROM ticket WHERE id > 2');
  }
  assert.deepEqual(await rows('SELECT id, title, status, priority, assignee FROM ticket'), [
    [1, 'one', 'open', 1, 'Ada'],
    [2, '', 'open', 2, null],
  ]);
  await assert.rejects(db.exec('UPDATE ticket SET title = NULL'), /NOT NULL/);
  edit(schema, text => text.replace("'new'", "'unedited'"));
  await assert.rejects(migrate(), /loses triggers \(added on ticket, removed on ticket, changed on ticket\)/);
  assert.deepEqual(await rows('SELECT * FROM reply'), [[1], [1], [2]]);
  assert.equal(await db.once('key', async () => 'second'), 'first');
});

test('push keeps the helper tables, and cannot empty a child table', async t => {
  const { node, db, cwd, schema, kit, rows } = await setUp(t);
  await db.exec(FILL);
  edit(path.join(cwd, 'drizzle.config.js'), text =>
    text.replace('{', `{ dbCredentials: { url: 'http://${node.httpAddress}/app/' },`),
  );
  assert.match(await kit('push', '--force'), /No changes detected/);
  edit(schema, text => text.replace("'open'", "'new'"));
  assert.match(await kit('push', '--force'), /was sent on another HTTP stream/);
  assert.deepEqual(await rows('SELECT * FROM reply'), [[1], [1], [2]]);
  assert.equal(await db.once('key', async () => 'second'), 'first');
});
