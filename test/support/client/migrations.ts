/** A node, databases and directories for the tests of `migrate`. */

import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, before } from 'node:test';
import type { Client } from '../../../src/client/index.ts';
import { Node } from '../../../src/node/index.ts';
import { freePort } from '../ports.ts';
import { temporaryDirectory } from '../temporary.ts';

export type Files = Readonly<Record<string, string | Uint8Array>>;

/** Each migration of a test appends its number to this table, so that order and repetition show. */
export const LOG = 'CREATE TABLE log (n INTEGER);';
export const log = (n: number): string => `INSERT INTO log VALUES (${n});`;
export const DROP = 'DROP TABLE log;';

export async function logOf(db: Client): Promise<number[]> {
  return (await db.query<{ n: number }>('SELECT n FROM log ORDER BY rowid')).map(({ n }) => n);
}

export async function statesOf(db: Client, directory: string): Promise<Record<string, string>> {
  return Object.fromEntries((await db.migrationStatus(directory)).map(({ name, state }) => [name, state]));
}

export const journal = (entries: Readonly<Record<string, number>>): Files => ({
  'meta/_journal.json': JSON.stringify({ entries: Object.entries(entries).map(([tag, when]) => ({ tag, when })) }),
});

export interface Workspace {
  readonly address: () => string;
  /** Returns a client of a new database that has `log`, and the results of `sql`. */
  readonly database: (sql?: string) => Promise<Client>;
  /** Returns another client of the database that was created last. */
  readonly another: () => Promise<Client>;
  readonly directory: (files: Files) => string;
}

/** Call it at the top of a test file. */
export function workspace(): Workspace {
  let node: Node;
  let databases = 0;
  let directories = 0;
  after(() => node.close());
  const root = temporaryDirectory({ after });
  before(async () => {
    node = await Node.start({ address: `127.0.0.1:${await freePort()}`, directory: path.join(root, 'node') });
  });
  return {
    address: () => node.address,
    async database(sql = '') {
      const db = await node.connect(`${++databases}.db`);
      await db.exec(`${LOG} ${sql}`);
      return db;
    },
    another: () => node.connect(`${databases}.db`),
    directory(files) {
      const directory = path.join(root, String(++directories));
      for (const [file, content] of Object.entries(files)) {
        mkdirSync(path.dirname(path.join(directory, file)), { recursive: true });
        writeFileSync(path.join(directory, file), content);
      }
      return directory;
    },
  };
}

/** Makes `rival` run after the client has decided what to apply, and before it applies the first migration. */
export function overtaken(db: Client, rival: () => Promise<unknown>): Client {
  const reserve = db.reserve.bind(db);
  db.reserve = async options => {
    db.reserve = reserve;
    await rival();
    return reserve(options);
  };
  return db;
}
