/** Files with the same name do not become one database, whichever process opens them. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import Database from '../../../src/drivers/sync/index.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const directory = temporaryDirectory({ after: work => process.once('exit', () => void work()) });
const options = { address: `127.0.0.1:${await freePort()}`, directory: path.join(directory, 'node') };
const DRIVER = path.join(ROOT, 'dist/lib/drivers/sync/index.js');

/** Opens databases in another process, each from a given directory. Returns the content or the error code of each. */
function elsewhere(files: readonly (readonly [folder: string, file: string, database?: string])[]): string[] {
  const program = `import Database from ${JSON.stringify(DRIVER)};
    for (const [folder, file, database] of ${JSON.stringify(files)}) {
      process.chdir(folder);
      try {
        const db = new Database(file, { ...${JSON.stringify(options)}, ...(database && { database }) });
        console.log(db.prepare('SELECT t FROM secret').pluck().get());
      } catch (error) { console.log(error.code); }
    }`;
  const printed = execFileSync(process.execPath, ['--input-type=module', '-e', program], { encoding: 'utf8' });
  return printed.trim().split('\n');
}

test('a second file that maps to the same database name is rejected, in every process and from every directory', () => {
  const [adas, bobs] = ['ada', 'bob'].map(name => path.join(directory, name)) as [string, string];
  for (const folder of [adas, bobs]) mkdirSync(folder);
  const [ada, bob] = [adas, bobs].map(folder => path.join(folder, 'store.sqlite')) as [string, string];
  new Database(ada, options).exec("CREATE TABLE secret (t); INSERT INTO secret VALUES ('of Ada')");
  const isRefused = { code: 'SQLITE_CANTOPEN', message: /belongs to .*ada.store\.sqlite, not to .*"database" option/ };
  assert.throws(() => new Database(bob, options), isRefused);
  assert.throws(() => new Database(bob, { ...options, readonly: true }), isRefused);
  const own = new Database(bob, { ...options, database: 'bob/store.sqlite' });
  own.exec("CREATE TABLE secret (t); INSERT INTO secret VALUES ('of Bob')");
  const found = elsewhere([
    [adas, 'store.sqlite'],
    [bobs, 'store.sqlite'],
    [bobs, 'store.sqlite', 'bob/store.sqlite'],
    [bobs, '../ada/store.sqlite'],
    // The application needs to declare only once that this is the same file.
    [directory, 'moved/store.sqlite', 'store.sqlite'],
    [directory, 'moved/store.sqlite'],
  ]);
  assert.deepEqual(found, ['of Ada', 'SQLITE_CANTOPEN', 'of Bob', 'of Ada', 'of Ada', 'of Ada']);
});
