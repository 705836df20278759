/** Warnings about what a table rebuild loses. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StrictMigrations } from '../../../src/client/index.ts';
import { createTestDatabase } from '../../../src/node/testing/index.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { workspace } from '../../support/client/migrations.ts';

const { address, database, directory } = workspace();
const table = (name: string): string => `CREATE TABLE ${name} (id INTEGER PRIMARY KEY AUTOINCREMENT);`;
const TRIGGER = 'CREATE TRIGGER Added AFTER INSERT ON Ticket BEGIN SELECT 1; END;';
const VIEW = 'CREATE VIEW recent AS SELECT 1;';
const SCHEMA = `${table('Ticket')} ${TRIGGER} INSERT INTO ticket VALUES (1), (2); DELETE FROM ticket WHERE id = 2;
  ${VIEW} CREATE TRIGGER edited INSTEAD OF UPDATE ON recent BEGIN SELECT 1; END;`;
const rebuild = (name: string): string =>
  `${table('next')} INSERT INTO next SELECT * FROM ${name}; DROP TABLE "${name}"; ALTER TABLE next RENAME TO ${name};`;
const BOTH = ['trigger Added', 'counter from 2 to 1'];

const CASES: Readonly<Record<string, readonly [sql: string, losses: readonly string[]]>> = {
  'a rebuild': [rebuild('ticket'), BOTH],
  'a rebuild under a new name': [`ALTER TABLE ticket RENAME TO issue; ${rebuild('issue')}`, BOTH],
  'a rebuild that renames first': [
    `ALTER TABLE ticket RENAME TO old; ${table('ticket')} INSERT INTO ticket SELECT * FROM old; DROP TABLE old;`,
    BOTH,
  ],
  'a rebuild that keeps the old table': [
    `ALTER TABLE ticket RENAME TO old; ${table('ticket')} INSERT INTO ticket SELECT * FROM old;`,
    BOTH,
  ],
  'a rebuild after its own CREATE TRIGGER': [
    `DROP TRIGGER added; ${TRIGGER.replace('Ticket', 'main."Ticket"')} ${rebuild('ticket')}`,
    ['trigger added', 'counter from 2 to 1'],
  ],
  'a rebuild that creates the trigger on the new table': [
    `DROP TRIGGER added; ${rebuild('ticket').replace('DROP', `${TRIGGER.replace('Ticket', 'next')} DROP`)}`,
    ['counter from 2 to 1'],
  ],
  'a renamed table': ['ALTER TABLE ticket RENAME TO issue;', []],
  'a renamed table behind a view': [
    'ALTER TABLE ticket RENAME TO issue; CREATE VIEW ticket AS SELECT * FROM issue;',
    [],
  ],
  'a rebuild that moves a trigger': [
    `${rebuild('ticket')} CREATE TABLE other (a); ${TRIGGER.replace('Ticket', 'other')}`,
    ['counter from 2 to 1'],
  ],
  'a rebuild whose CREATE TRIGGER has no effect': [
    `ALTER TABLE ticket RENAME TO old; ${table('ticket')} ${TRIGGER.replace('Added', 'IF NOT EXISTS Added')} DROP TABLE old;`,
    ['trigger Added', 'counter from 2 to 0'],
  ],
  'a rebuild after an ignored CREATE TRIGGER on another table': [
    `CREATE TABLE other (a); ${TRIGGER.replace('Added', 'IF NOT EXISTS Added').replace('Ticket', 'other')} ${rebuild('ticket')}`,
    BOTH,
  ],
  'a replaced view': [`DROP VIEW recent; ${VIEW}`, ['trigger edited']],
  'a rebuild after DROP TRIGGER': [
    `DROP TRIGGER IF EXISTS main."ADDED"; ${rebuild('ticket')}`,
    ['counter from 2 to 1'],
  ],
  'a complete rebuild': [`${rebuild('ticket')} ${TRIGGER} UPDATE sqlite_sequence SET seq = 2;`, []],
  'a dropped table': ['DROP TABLE ticket;', []],
};

for (const [name, [sql, losses]] of Object.entries(CASES)) {
  test(`migrate applies ${name}, and warns about ${losses.join(' and ') || 'nothing'}`, async t => {
    const { mock } = t.mock.method(process, 'emitWarning', () => {});
    await using db = await database(SCHEMA);
    assert.deepEqual(await db.migrate(directory({ '1_change.sql': sql })), ['1_change.sql']);
    const found = mock.calls.map(call => /trigger \w+|counter from \d+ to \d+/.exec(String(call.arguments[0]))?.[0]);
    assert.deepEqual(found, losses);
  });

  const trigger = losses.find(loss => loss.startsWith('trigger'))?.split(' ')[1];
  test(`with strict, migrate ${trigger === undefined ? 'applies' : 'rolls back'} ${name}`, async () => {
    await using db = await database(SCHEMA);
    const folder = directory({ '1_change.sql': sql });
    const schema = () => db.query("SELECT * FROM sqlite_master WHERE name <> 'dqlite_migration' ORDER BY name");
    const before = await schema();
    const warnings: string[] = [];
    const migrate = (strict: StrictMigrations) => db.migrate(folder, { strict, warning: text => warnings.push(text) });
    if (trigger !== undefined) {
      const message = new RegExp(`1_change.sql failed: its rebuild loses triggers \\(${trigger} on \\w+\\)`);
      for (const strict of [true, { except: ['0_other.sql'] }])
        await assert.rejects(migrate(strict), { code: 'CONFIGURATION', committed: false, message });
      assert.deepEqual(await schema(), before);
    }
    assert.deepEqual(await migrate(trigger === undefined || { except: ['1_change.sql'] }), ['1_change.sql']);
    assert.equal(warnings.length, losses.length);
  });
}

test('test databases and the command take the strict option', async t => {
  const migrations = directory({ '1_start.sql': SCHEMA, '2_change.sql': rebuild('ticket') });
  t.mock.method(process, 'emitWarning', () => {});
  await createTestDatabase(t, { migrations });
  await assert.rejects(createTestDatabase(t, { migrations, strict: true }), /loses triggers/);
  await createTestDatabase(t, { migrations, strict: { except: ['2_change.sql'] } });
  await assert.rejects(createTestDatabase(t, { migrations, strict: ['2_change.sql'] as never }), { code: 'USAGE' });
  const command = (...flags: string[]) => dqliteNode(t, 'migrate', '-s', address(), 'command.db', migrations, ...flags);
  assert.match((await command('--strict')).stderr, /loses triggers/);
  assert.equal((await command('--strict-except', '1_start.sql')).code, 1);
  assert.equal((await command('--strict-except', '2_change.sql')).code, 0);
});
