/** Warnings about what a table rebuild loses. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { workspace } from '../../support/client/migrations.ts';

const { database, directory } = workspace();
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
}
