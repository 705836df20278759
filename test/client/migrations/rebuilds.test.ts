/** A table rebuild keeps its triggers and its AUTOINCREMENT counter. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client, StrictMigrations } from '../../../src/client/index.ts';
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
const KEEPS_OLD_TABLE = `ALTER TABLE ticket RENAME TO old; ${table('ticket')} INSERT INTO ticket SELECT * FROM old;`;
const CONDITIONAL_TRIGGER = TRIGGER.replace('Added', 'IF NOT EXISTS Added');

/** The SQL of a file, and the trigger that it loses. */
const CASES: Readonly<Record<string, readonly [sql: string, trigger?: string]>> = {
  'a rebuild': [rebuild('ticket'), 'Added'],
  'a rebuild under a new name': [`ALTER TABLE ticket RENAME TO issue; ${rebuild('issue')}`, 'Added'],
  'a rebuild that renames first': [
    `ALTER TABLE ticket RENAME TO old; ${table('ticket')} INSERT INTO ticket SELECT * FROM old; DROP TABLE old;`,
    'Added',
  ],
  'a rebuild that keeps the old table': [KEEPS_OLD_TABLE, 'Added'],
  'a rebuild after its own CREATE TRIGGER': [
    `DROP TRIGGER added; ${TRIGGER.replace('Ticket', 'main."Ticket"')} ${rebuild('ticket')}`,
    'added',
  ],
  'a rebuild that creates the trigger on the new table': [
    `DROP TRIGGER added; ${rebuild('ticket').replace('DROP', `${TRIGGER.replace('Ticket', 'next')} DROP`)}`,
  ],
  'a renamed table': ['ALTER TABLE ticket RENAME TO issue;'],
  'a renamed table behind a view': ['ALTER TABLE ticket RENAME TO issue; CREATE VIEW ticket AS SELECT * FROM issue;'],
  'a rebuild that moves a trigger': [
    `${rebuild('ticket')} CREATE TABLE other (a); ${TRIGGER.replace('Ticket', 'other')}`,
  ],
  'a rebuild whose CREATE TRIGGER has no effect': [
    `ALTER TABLE ticket RENAME TO old; ${table('ticket')} ${CONDITIONAL_TRIGGER} DROP TABLE old;`,
    'Added',
  ],
  'a rebuild after an ignored CREATE TRIGGER on another table': [
    `CREATE TABLE other (a); ${CONDITIONAL_TRIGGER.replace('Ticket', 'other')} ${rebuild('ticket')}`,
    'Added',
  ],
  'a copy that replaces its source under another name': [
    `${table('issue')} INSERT INTO issue SELECT * FROM ticket; DROP TABLE ticket;`,
    'Added',
  ],
  'a rebuild under the name view': [
    `ALTER TABLE ticket RENAME TO view; ${rebuild('view').replace('"view"', 'view')}`,
    'Added',
  ],
  'a dropped table with a backup': ['CREATE TABLE kept AS SELECT * FROM ticket; DROP TABLE ticket;'],
  'a replaced view': [`DROP VIEW recent; ${VIEW}`, 'edited'],
  'a rebuild after DROP TRIGGER': [`DROP TRIGGER IF EXISTS main."ADDED"; ${rebuild('ticket')}`],
  'a complete rebuild': [`${rebuild('ticket')} ${TRIGGER}`],
  'a dropped table': ['DROP TABLE ticket;'],
};

const lossOf = (trigger: string): object => ({
  code: 'CONFIGURATION',
  committed: false,
  message: new RegExp(`1_change.sql failed: its rebuild loses triggers \\(${trigger} on \\w+\\)`),
});

for (const [name, [sql, trigger]] of Object.entries(CASES)) {
  test(`migrate ${trigger === undefined ? 'applies' : 'rolls back'} ${name}`, async () => {
    await using db = await database(SCHEMA);
    const folder = directory({ '1_change.sql': sql });
    const schema = () => db.query("SELECT * FROM sqlite_master WHERE name <> 'dqlite_migration' ORDER BY name");
    const before = await schema();
    const warnings: string[] = [];
    const migrate = (strict?: StrictMigrations) => db.migrate(folder, { strict, warning: text => warnings.push(text) });
    if (trigger !== undefined) {
      for (const strict of [undefined, true, { except: ['0_other.sql'] }])
        await assert.rejects(migrate(strict), lossOf(trigger));
      assert.deepEqual(await schema(), before);
    }
    assert.deepEqual(await migrate(trigger === undefined ? undefined : { except: ['1_change.sql'] }), ['1_change.sql']);
    assert.deepEqual(
      warnings.map(text => /lost its trigger (\w+)/.exec(text)?.[1]),
      trigger === undefined ? [] : [trigger],
    );
  });
}

const LATER_FILES: Readonly<Record<string, readonly [first: string, later: string, isAccepted: boolean]>> = {
  'creates the trigger again': [rebuild('ticket'), TRIGGER, true],
  'creates the trigger if it does not exist': [rebuild('ticket'), CONDITIONAL_TRIGGER, true],
  'drops the trigger': [rebuild('ticket'), 'DROP TRIGGER IF EXISTS added;', true],
  'drops the table': [rebuild('ticket'), 'DROP TABLE ticket;', true],
  'drops the old table, and creates the trigger': [KEEPS_OLD_TABLE, `DROP TABLE old; ${CONDITIONAL_TRIGGER}`, true],
  'drops only the old table': [KEEPS_OLD_TABLE, 'DROP TABLE old;', false],
  'leaves the trigger on the old table': [KEEPS_OLD_TABLE, CONDITIONAL_TRIGGER, false],
  'rebuilds the table again': [rebuild('ticket'), rebuild('ticket'), false],
  'creates another trigger': [rebuild('ticket'), TRIGGER.replace('Added', 'other'), false],
};

for (const [name, [first, later, isAccepted]] of Object.entries(LATER_FILES)) {
  test(`migrate ${isAccepted ? 'accepts' : 'rejects'} a lost trigger if a later file ${name}`, async () => {
    await using db = await database(SCHEMA);
    const folder = directory({ '1_change.sql': first, '2_other.sql': 'SELECT 1', '3_later.sql': later });
    const migrating = db.migrate(folder, { warning: assert.fail });
    if (isAccepted) assert.equal((await migrating).length, 3);
    else await assert.rejects(migrating, lossOf('Added'));
  });
}

test('a later file that is already applied repairs nothing', async () => {
  await using db = await database(SCHEMA);
  const later = { '2_later.sql': `DROP TRIGGER added; ${TRIGGER}` };
  await db.migrate(directory(later));
  await assert.rejects(db.migrate(directory({ '1_change.sql': rebuild('ticket'), ...later })), lossOf('Added'));
});

test('migrate names a trigger whose repair it has not reached', async () => {
  await using db = await database(SCHEMA);
  const folder = directory({
    '1_change.sql': rebuild('ticket'),
    '2_bad.sql': 'DROP TABLE absent',
    '3_later.sql': TRIGGER,
  });
  const warnings: string[] = [];
  await assert.rejects(db.migrate(folder, { warning: text => warnings.push(text) }), /2_bad.sql failed/);
  assert.deepEqual(warnings, [
    'Ticket has no trigger Added until 3_later.sql is applied, because 1_change.sql has rebuilt it',
  ]);
});

test('test databases and the command are strict by default', async t => {
  const migrations = directory({ '1_start.sql': SCHEMA, '2_change.sql': rebuild('ticket') });
  t.mock.method(process, 'emitWarning', () => {});
  await assert.rejects(createTestDatabase(t, { migrations }), /loses triggers/);
  await createTestDatabase(t, { migrations, strict: false });
  await createTestDatabase(t, { migrations, strict: { except: ['2_change.sql'] } });
  await assert.rejects(createTestDatabase(t, { migrations, strict: ['2_change.sql'] as never }), { code: 'USAGE' });
  const command = (...flags: string[]) => dqliteNode(t, 'migrate', '-s', address(), 'command.db', migrations, ...flags);
  assert.match((await command()).stderr, /loses triggers/);
  assert.equal((await command('--strict', '--strict-except', '1_start.sql')).code, 1);
  assert.equal((await command('--strict-except', '2_change.sql')).code, 0);
});

const COUNTED = `${table('Ticket')} INSERT INTO ticket VALUES (1), (9); DELETE FROM ticket WHERE id = 9;
  ${table('other')} INSERT INTO other VALUES (5); DELETE FROM other;`;
const beforeDrop = (sql: string): string => rebuild('ticket').replace('DROP', `${sql} DROP`);

/** The SQL of a file, and all counters afterwards. */
const COUNTERS: Readonly<Record<string, readonly [sql: string, counters: string]>> = {
  'a rebuild': [rebuild('ticket'), 'other 5, ticket 9'],
  'a rebuild of an empty table': [rebuild('other'), 'other 5, Ticket 9'],
  'two rebuilds': [rebuild('ticket') + rebuild('other') + rebuild('ticket'), 'other 5, ticket 9'],
  'a rebuild under a new name': [`ALTER TABLE ticket RENAME TO issue; ${rebuild('issue')}`, 'issue 9, other 5'],
  'a rebuild that keeps the old table': [KEEPS_OLD_TABLE, 'old 9, other 5, ticket 9'],
  'a rebuild through a third table': [
    `CREATE TABLE kept AS SELECT * FROM ticket; DROP TABLE ticket; ${table('ticket')} INSERT INTO ticket SELECT * FROM kept;`,
    'other 5, ticket 9',
  ],
  'a rebuild that adds a row': [beforeDrop('INSERT INTO next DEFAULT VALUES;'), 'other 5, ticket 10'],
  'a rebuild that raises the ids': [rebuild('ticket').replace('SELECT *', 'SELECT id + 100'), 'other 5, ticket 101'],
  'a rebuild without AUTOINCREMENT': [rebuild('ticket').replace(' AUTOINCREMENT', ''), 'other 5'],
  'a rebuild that copies the counter': [
    beforeDrop(`DELETE FROM sqlite_sequence WHERE name = 'next';
      INSERT INTO sqlite_sequence SELECT 'next', seq FROM sqlite_sequence WHERE name = 'Ticket';`),
    'other 5, ticket 9',
  ],
  'a rebuild that resets the counter first': [
    `DELETE FROM sqlite_sequence WHERE name = 'Ticket'; ${rebuild('ticket')} ${rebuild('other')}`,
    'other 5, ticket 1',
  ],
  'a rebuild that resets all counters': [`DELETE FROM sqlite_sequence; ${rebuild('ticket')}`, 'ticket 1'],
  'a table that starts afresh': [
    `DROP TABLE ticket; ${table('ticket')} INSERT INTO ticket DEFAULT VALUES;`,
    'other 5, ticket 1',
  ],
  'a copy under another name': [
    `${table('copy')} INSERT INTO copy SELECT * FROM ticket; DROP TABLE ticket;`,
    'copy 9, other 5',
  ],
  'a copy into an older table': ['INSERT INTO other SELECT * FROM ticket; DROP TABLE ticket;', 'other 5'],
  'a copy that keeps its source': [
    `${table('copy')} INSERT INTO copy SELECT * FROM ticket; DROP TABLE other;`,
    'copy 1, Ticket 9',
  ],
  'a swap with a table that an earlier file has filled': [
    'DROP TABLE ticket; ALTER TABLE other RENAME TO ticket;',
    'ticket 9',
  ],
  'a rebuild through a temporary table': [
    `CREATE TEMPORARY TABLE kept AS SELECT * FROM ticket; DROP TABLE ticket; ${table('ticket')}
      INSERT INTO ticket SELECT * FROM kept; DROP TABLE kept;`,
    'other 5, ticket 9',
  ],
  'a rebuild through a view': [
    `CREATE VIEW kept AS SELECT * FROM ticket; ${beforeDrop('DROP VIEW kept;').replace('FROM ticket', 'FROM kept')}`,
    'other 5, ticket 9',
  ],
  'a rebuild through a table named temp': [rebuild('ticket').replaceAll('next', 'temp'), 'other 5, ticket 9'],
  'a rebuild that cleans up': [
    `${rebuild('ticket')} DELETE FROM sqlite_sequence WHERE name = 'next';`,
    'other 5, ticket 9',
  ],
};

async function countersOf(db: Client): Promise<string> {
  const rows = await db.query('SELECT name, seq FROM sqlite_sequence ORDER BY lower(name)', [], { rows: 'array' });
  return rows.map(row => row.join(' ')).join(', ');
}

for (const [name, [sql, counters]] of Object.entries(COUNTERS)) {
  test(`the AUTOINCREMENT counters after ${name} are ${counters}`, async () => {
    await using db = await database(COUNTED);
    await db.migrate(directory({ '1_change.sql': sql }), { warning: assert.fail });
    assert.equal(await countersOf(db), counters);
  });
}

test('a rebuild keeps a counter that rises just before its transaction', async () => {
  await using db = await database(COUNTED);
  const reserve = db.reserve.bind(db);
  let id = 100;
  db.reserve = async options => {
    await db.exec(`INSERT INTO ticket VALUES (${++id}); DELETE FROM ticket WHERE id > 1`);
    return reserve(options);
  };
  await db.migrate(directory({ '1_change.sql': rebuild('ticket') }));
  assert.equal(await countersOf(db), `other 5, ticket ${id}`);
});

test('a rebuild works in a database without AUTOINCREMENT', async () => {
  await using db = await database('CREATE TABLE ticket (id INTEGER PRIMARY KEY); INSERT INTO ticket VALUES (3)');
  await db.migrate(directory({ '1_change.sql': rebuild('ticket') }));
  assert.equal(await countersOf(db), 'ticket 3');
});
