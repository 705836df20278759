/**
 * An application that uses the synchronous driver of any version, for `SyncClient`. Reads one order per line of JSON,
 * and prints one answer per line. Its argument is a `SyncSetup` as JSON.
 */

import { createInterface } from 'node:readline';
import { pathToFileURL } from 'node:url';
import type * as Driver from '../../src/sync/index.ts';
import type { SyncAnswer, SyncOrder, SyncSetup, SyncStatement } from './sync-client.ts';

const { folder, options } = JSON.parse(process.argv[2]!) as SyncSetup;
const { default: Database } = (await import(pathToFileURL(`${folder}/dist/src/sync/index.js`).href)) as typeof Driver;
const db = new Database('app.db', options);
db.function('twice', (value: number) => 2 * value);

function execute([sql, ...values]: SyncStatement): unknown {
  const statement = db.prepare(sql);
  return statement.reader ? statement.raw().all(...values) : statement.run(...values);
}

function answer({ statements, isTransaction }: SyncOrder): SyncAnswer {
  const all = (): unknown[] => statements.map(execute);
  try {
    return { results: isTransaction ? db.transaction(all)() : all() };
  } catch (error) {
    const { code, message, committed } = error as Driver.SqliteError;
    return { error: { code, message, committed } };
  }
}

createInterface({ input: process.stdin })
  .on('line', line => console.log(JSON.stringify(answer(JSON.parse(line) as SyncOrder))))
  .on('close', () => process.exit());
