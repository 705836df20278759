/** Foreign keys in SQL shell scripts. Each script must behave the same as an argument, on standard input and in `.read`. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, before, test } from 'node:test';
import { Node } from '../../src/node/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { freePort } from '../support/ports.ts';
import { KEYS_OFF } from '../support/spellings.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const cwd = temporaryDirectory({ after });
const commandLine = new CommandLine({ after });
let node: Node;
let databases = 0;

before(async () => {
  node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: path.join(cwd, 'node') });
  writeFileSync(path.join(cwd, 'nine.csv'), '9\n');
  writeFileSync(path.join(cwd, 'blanks.csv'), '1\n\n2\n\n\n');
});
after(() => node.close());

const PARENT = 'CREATE TABLE parent (id INTEGER PRIMARY KEY);';
const CHILD = 'CREATE TABLE child (id REFERENCES parent ON DELETE CASCADE);';
const FAMILY = `${PARENT} ${CHILD} INSERT INTO parent VALUES (1), (2); INSERT INTO child VALUES (1), (2)`;
const OTHER = 'CREATE TABLE other (a);';
const ORPHAN = 'INSERT INTO child VALUES (9);';
const ADOPT = 'INSERT INTO parent VALUES (9);';
const DELETE = 'DELETE FROM parent WHERE id = 1;';
const OFF = 'PRAGMA foreign_keys = OFF;';
const rebuild = (rows = ''): string =>
  `CREATE TABLE next (id INTEGER PRIMARY KEY); INSERT INTO next SELECT id FROM parent ${rows};
  DROP /* old */ TABLE IF EXISTS main."Parent"; ALTER TABLE next RENAME TO parent;`;

const FAILED = /FOREIGN KEY constraint failed/;
const DROP = /DROP TABLE would delete or change rows/;

/** The script, the parents and children afterwards, and what is printed on standard error. */
const CASES: Readonly<Record<string, readonly [script: string, rows: string, code?: number, stderr?: RegExp]>> = {
  'a DELETE cascades after CREATE TABLE': [`${OTHER} ${DELETE}`, '2 / 2'],
  'a DELETE cascades in a transaction': [`BEGIN; ${OTHER} ${DELETE} COMMIT;`, '2 / 2'],
  'a DELETE cascades after a rebuild': [`${rebuild()} ${DELETE}`, '2 / 2'],
  'an orphan is rejected': [`${ORPHAN} ${ADOPT}`, '1,2 / 1,2', 1, FAILED],
  'an orphan is rejected after CREATE TABLE': [
    `${OTHER} ${DELETE} ${ORPHAN} INSERT INTO parent VALUES (3);`,
    '2 / 2',
    1,
    FAILED,
  ],
  'an orphan is rejected in a transaction': [`BEGIN; ${OTHER} ${ORPHAN} COMMIT;`, '1,2 / 1,2', 1, FAILED],
  'an orphan is rejected before another error': [
    `${OTHER} ${ORPHAN} nonsense; ${ADOPT}`,
    '1,2 / 1,2',
    1,
    /syntax[^]*FOREIGN/,
  ],
  'an orphan is rejected before .quit': [`${OTHER} ${ORPHAN}\n.quit\n${ADOPT}`, '1,2 / 1,2', 1, FAILED],
  'an orphan is rejected before .open': [`${OTHER} ${ORPHAN}\n.open other.db\n`, '1,2 / 1,2', 1, FAILED],
  'an imported orphan is rejected': [`${OTHER}\n.import nine.csv child\n`, '1,2 / 1,2', 1, FAILED],
  'with .bail off only the orphan is rejected': [`.bail off\n${OTHER} ${ORPHAN} ${DELETE}`, '2 / 2', 1, FAILED],
  'a child may precede its parent': [`${OTHER} ${ORPHAN} ${ADOPT} ${DELETE} VACUUM;`, '2,9 / 2,9'],
  'a child may be imported before its parent': [
    `${OTHER}\n.import nine.csv child\n.import nine.csv parent\n`,
    '1,2,9 / 1,2,9',
  ],
  'a child table may be filled before its parent table exists': [
    `DROP TABLE parent; DROP TABLE child; BEGIN; ${CHILD} ${ORPHAN} ${PARENT} ${ADOPT} COMMIT;`,
    '9 / 9',
  ],
  'child and parent may have separate transactions': [
    `${OTHER} BEGIN; INSERT INTO parent VALUES (3); INSERT INTO parent VALUES (4); ${ORPHAN} COMMIT;
    BEGIN; INSERT INTO parent VALUES (5); ROLLBACK; SAVEPOINT s; ${ADOPT} RELEASE s;`,
    '1,2,3,4,9 / 1,2,9',
  ],
  'an unterminated transaction is not saved': [
    `BEGIN; ${OTHER} ${ORPHAN} ${ADOPT}`,
    '1,2 / 1,2',
    1,
    /all later statements were rolled back/,
  ],
  'a rebuild keeps child rows': [rebuild(), '1,2 / 1,2'],
  'a rebuild keeps child rows after other changes': [`BEGIN; ${ADOPT} ${rebuild()} COMMIT;`, '1,2,9 / 1,2'],
  'a rebuild keeps child rows if its PRAGMA is inside the transaction': [
    `BEGIN; ${OFF} ${rebuild()} COMMIT;`,
    '1,2 / 1,2',
  ],
  'a replayed transaction sees the same last_insert_rowid()': [
    `INSERT INTO parent VALUES (-7); BEGIN; INSERT INTO child VALUES (last_insert_rowid()); ${rebuild()} COMMIT;`,
    '-7,1,2 / -7,1,2',
  ],
  'a replayed child refers to the rowid that its parent gets in the replay': [
    `BEGIN; INSERT INTO parent VALUES (10 + abs(random() / 2)); INSERT INTO child VALUES (last_insert_rowid());
    ${rebuild()} COMMIT; DELETE FROM parent WHERE id > 2;`,
    '1,2 / 1,2',
  ],
  'a column that refers to a parent may be added with a default': [
    `${OTHER} INSERT INTO other VALUES (1); ALTER TABLE other ADD COLUMN id REFERENCES parent DEFAULT 1; ${DELETE.replace('1', '2')}`,
    '1 / 1',
  ],
  'a rebuild that loses parents is rejected': [rebuild('WHERE id = 2'), '1,2 / 1,2', 1, DROP],
  'dropping a parent is rejected': ['DROP TABLE parent;', '1,2 / 1,2', 1, DROP],
  'dropping a parent is rejected with .bail off': ['.bail off\nDROP TABLE [parent];', '1,2 / 1,2', 1, DROP],
  'rows that DROP TABLE deletes on request are reported': [
    `PRAGMA foreign_keys = ON; ${rebuild()}`,
    '1,2 / ',
    0,
    /deletes or changes rows of child/,
  ],
  'a dump loads': [`${OFF} BEGIN; ${OTHER} ${ORPHAN} ${rebuild()} ${ADOPT} COMMIT;`, '1,2,9 / 1,2,9'],
  'a dump with orphans loads, and is an error': [
    `${OFF} BEGIN; ${OTHER} ${ORPHAN} COMMIT;`,
    '1,2 / 1,2,9',
    1,
    /left foreign key violations/,
  ],
  'orphans that a script stores on request are reported': [
    `${OFF} ${DELETE}`,
    '2 / 1,2',
    0,
    /left foreign key violations: child/,
  ],
  'orphans are reported however the PRAGMA is spelled': [
    `${KEYS_OFF[1]}; ${DELETE}`,
    '2 / 1,2',
    0,
    /left foreign key violations: child/,
  ],
  'trailing empty lines in a CSV file are not imported as rows': [
    `CREATE TABLE line (a);\n.import blanks.csv line\nINSERT INTO parent SELECT 10 * rowid + a FROM line;`,
    '1,2,11,20,32 / 1,2',
  ],
};

for (const [name, [script, rows, code = 0, stderr = /^$/]] of Object.entries(CASES)) {
  test(name, async () => {
    writeFileSync(path.join(cwd, 'script.sql'), script);
    for (const [args, input] of [
      [[script], ''],
      [[], script],
      [['.read script.sql'], ''],
    ] as const) {
      const database = `${databases++}.db`;
      await using db = await node.connect(database);
      await db.exec(FAMILY);
      const finished = await commandLine.run(['sql', '-s', node.address, database, ...args], { cwd, input });
      const idsOf = async (table: string): Promise<string> =>
        (await db.query(`SELECT id FROM ${table} ORDER BY id`, [], { rows: 'array' })).join();
      const found = [`${await idsOf('parent')} / ${await idsOf('child')}`, finished.code];
      assert.deepEqual(found, [rows, code], `${args[0] ?? 'standard input'}: ${finished.stderr}`);
      assert.match(finished.stderr, stderr);
    }
  });
}
