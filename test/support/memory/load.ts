/** Fills the databases of a node, and keeps it busy with reads and writes. */

import { connect, type Client } from '../../../src/client/index.ts';

const ROW_BYTES = 1000;
const ROWS_PER_STATEMENT = 100;
const ROWS_PER_TRANSACTION = 10_000;
const PAGE_BYTES = 4096;
const CLIENTS_PER_DATABASE = 4;

const name = (number: number): string => `${number}.db`;

async function insertRows(db: Client): Promise<void> {
  const text = 'x'.repeat(ROW_BYTES / 2);
  const bytes = new Uint8Array(ROW_BYTES / 2);
  const sql = `INSERT INTO item (name, content) VALUES ${Array(ROWS_PER_STATEMENT).fill('(?, ?)').join(', ')}`;
  const parameters = Array.from({ length: ROWS_PER_STATEMENT }, () => [text, bytes]).flat();
  await db.transaction(async tx => {
    for (let rows = 0; rows < ROWS_PER_TRANSACTION; rows += ROWS_PER_STATEMENT) await tx.exec(sql, parameters);
  });
}

const SELECT = `INSERT INTO item (name, content)
  WITH RECURSIVE row(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM row WHERE n < ${ROWS_PER_TRANSACTION})
  SELECT printf('%.${ROW_BYTES / 2}c', 'x'), zeroblob(${ROW_BYTES / 2}) FROM row`;

async function fillOne(address: string, database: string, bytes: number): Promise<number> {
  const db = await connect({ servers: [address], database });
  await db.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, content BLOB)');
  const rounds = Math.ceil(bytes / ROW_BYTES / ROWS_PER_TRANSACTION);
  for (let round = 0; round < rounds; round++) {
    if (round % 2 === 0) await insertRows(db);
    else await db.exec(SELECT);
  }
  const { pages } = (await db.query<{ pages: number }>('SELECT page_count AS pages FROM pragma_page_count').first())!;
  await db.close();
  return pages * PAGE_BYTES;
}

/**
 * Fills `count` databases concurrently with `bytes` in total: half in transactions with parameters, and half with INSERT ...
 * SELECT. Returns the size of the databases in bytes.
 */
export async function fill(address: string, count: number, bytes: number): Promise<number> {
  const sizes = await Promise.all(
    Array.from({ length: count }, (_, position) => fillOne(address, name(position + 1), bytes / count)),
  );
  return sizes.reduce((sum, size) => sum + size, 0);
}

/** One client of many: it changes ten rows, reads a hundred, and now and then changes a thousand. */
async function work(db: Client, rows: number, isOver: () => boolean): Promise<void> {
  for (let round = 1; !isOver(); round++) {
    const first = Math.floor(Math.random() * rows);
    const changed = round % 50 === 0 ? 1000 : 10;
    await db.exec(`UPDATE item SET content = randomblob(${ROW_BYTES / 2}) WHERE id BETWEEN ? AND ?`, [
      first,
      first + changed - 1,
    ]);
    await db.query('SELECT * FROM item WHERE id >= ? LIMIT 100', [first]);
  }
}

/** Reads and changes rows of the databases that `fill` has made, with several clients for each, for some time. */
export async function keepBusy(address: string, count: number, ms: number): Promise<void> {
  const endMs = performance.now() + ms;
  const busy = async (database: string): Promise<void> => {
    const db = await connect({ servers: [address], database, maxConnections: CLIENTS_PER_DATABASE });
    const { rows } = (await db.query<{ rows: number }>('SELECT max(id) AS rows FROM item').first())!;
    await Promise.all(
      Array.from({ length: CLIENTS_PER_DATABASE }, () => work(db, rows, () => performance.now() > endMs)),
    );
    await db.close();
  };
  await Promise.all(Array.from({ length: count }, (_, position) => busy(name(position + 1))));
}
