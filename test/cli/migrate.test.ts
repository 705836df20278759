/** The options of `dqlite-node migrate`. test/client/migrations has the rest. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { run } from '../support/child.ts';
import { DROP, log, logOf, workspace } from '../support/client/migrations.ts';
import { MAIN } from '../support/paths.ts';

const { address, database, directory } = workspace();

test('migrate adopts an existing database with status, baseline, dry run and apply', async t => {
  const db = await database('PRAGMA user_version = 1');
  const folder = directory({
    '1.sql': log(1),
    '1.down.sql': DROP,
    '2.sql': 'INSERT INTO log VALUES ("2")',
    'seed.sql': DROP,
  });
  const migrate = async (...options: string[]): Promise<[code: number | null, stdout: string, stderr: string]> => {
    const { code, stdout, stderr } = await run(t, process.execPath, [
      MAIN,
      'migrate',
      '-s',
      address(),
      '1.db',
      folder,
      ...options,
    ]);
    return [code, stdout, stderr];
  };
  const skipped = 'dqlite-node: warning: skipped seed.sql, which has no number at the start of its name\n';
  const [code, blocked] = await migrate('--status');
  assert.equal(code, 1);
  assert.match(blocked, /^blocked {2}1.sql may already be applied: PRAGMA user_version is set\n +hint: /);
  assert.deepEqual(await migrate('--dry-run', '--ignore-history', 'user_version'), [
    0,
    '1.sql\n2.sql\n',
    `${skipped}Dry run: would apply 2 migrations. Nothing was changed.\n`,
  ]);
  assert.deepEqual(await migrate('--dry-run', '--baseline', '--to', '1'), [
    0,
    '1.sql\n',
    `${skipped}Dry run: would mark 1 migration as applied. Nothing was changed.\n`,
  ]);
  assert.equal((await migrate('--to', '1'))[0], 2);
  assert.deepEqual(await migrate('--baseline', '--to', '1'), [0, '1.sql\n', skipped]);
  const status = `applied  1.sql
pending  2.sql
ignored  1.down.sql is a down migration
skipped  seed.sql has no number at the start of its name
`;
  assert.deepEqual(await migrate('--status'), [0, status, '']);
  assert.deepEqual(await migrate('--double-quoted-strings'), [0, '2.sql\n', skipped]);
  assert.deepEqual(await migrate(), [0, 'nothing to apply\n', skipped]);
  assert.deepEqual(await logOf(db), [2]);
});
