/** The part of `counter.ts` that keeps a database for each account. A new owner can take the name of a deleted account. */

import fs from 'node:fs';
import type Driver from '../../../src/drivers/sync/index.ts';

/** The owners that each account's database has had, by file name. */
export type Accounts = Record<string, number[]>;

/** Handles `/accounts`, `/accounts/NAME/OWNER` and `/accounts/NAME/delete`. Each can be repeated. */
export function serveAccounts(Database: typeof Driver, url: string): Accounts {
  const [, , name, owner] = url.split('/');
  const ownersOf = (file: string, added?: number): number[] => {
    const db = new Database(`accounts/${file}`);
    try {
      db.exec('CREATE TABLE IF NOT EXISTS owners (id INTEGER PRIMARY KEY)');
      if (added !== undefined) db.prepare('INSERT OR IGNORE INTO owners VALUES (?)').run(added);
      return db.prepare('SELECT id FROM owners').pluck().all() as number[];
    } finally {
      db.close();
    }
  };
  fs.mkdirSync('accounts', { recursive: true });
  if (owner === 'delete') fs.rmSync(`accounts/${name}`, { force: true });
  else if (owner !== undefined) ownersOf(name!, Number(owner));
  return Object.fromEntries(fs.readdirSync('accounts').map(file => [file, ownersOf(file)]));
}
