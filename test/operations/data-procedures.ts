/** The procedures that change or copy data. Bulk work uses `event`, a large table in the application's database. */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { MAX_SMALL_TABLE_ROWS } from '../../src/base/sql/indexes.ts';
import { DATABASE, type Deployment } from './deployment.ts';
import type { Site } from './procedure.ts';
import { INITIAL_TICKETS, TICKET_COLUMNS, TICKET_INDEX, TICKET_SCHEMA } from './tickets.ts';

const EVENT_COLUMNS = 'id INTEGER PRIMARY KEY, source INTEGER NOT NULL REFERENCES source, payload TEXT NOT NULL';
const EVENT_SCHEMA = `
  CREATE TABLE source (id INTEGER PRIMARY KEY);
  INSERT INTO source VALUES (1);
  CREATE TABLE event (${EVENT_COLUMNS});`;
const BATCH_ROWS = 1000;
/** Longer than the client's default `busyTimeoutMs` and `acquireTimeoutMs`. */
const LONG_LOCK_MS = 11_000;

async function numberFrom({ db }: Site, sql: string): Promise<number> {
  const row = await db.query<Record<string, number>>(sql).first();
  return Object.values(row!)[0]!;
}

const eventCount = (site: Site): Promise<number> => numberFrom(site, 'SELECT count(*) FROM event');

export async function createSchema(deployment: Deployment): Promise<void> {
  deployment.writeFile('migrations/1_schema.sql', TICKET_SCHEMA + EVENT_SCHEMA);
  await deployment.succeed('migrate', DATABASE, 'migrations');
}

async function migrate({ deployment }: Site, sql: string, ...flags: string[]): Promise<void> {
  const name = `${readdirSync(deployment.pathOf('migrations')).length + 1}_change.sql`;
  deployment.writeFile(`migrations/${name}`, sql);
  const output = await deployment.succeed('migrate', ...flags, DATABASE, 'migrations');
  assert.ok(output.includes(name), output);
}

const rebuildSql = (table: string, definition: string, columns: string): string => `
  PRAGMA foreign_keys=OFF;
  CREATE TABLE __new_${table} (${definition});
  INSERT INTO __new_${table} SELECT ${columns} FROM ${table};
  DROP TABLE ${table};
  ALTER TABLE __new_${table} RENAME TO ${table};`;

export const addColumn = (site: Site): Promise<void> => migrate(site, 'ALTER TABLE ticket ADD COLUMN owner TEXT;');

export const addIndex = (site: Site): Promise<void> => migrate(site, 'CREATE INDEX event_payload ON event (payload);');

/** One large table makes all indexes of the file build online, also that of the small table which the application writes. */
export async function addIndexesOnline(site: Site): Promise<void> {
  const { db, application } = site;
  await db.exec(`CREATE TABLE sample AS
    WITH RECURSIVE n(i) AS (VALUES (0) UNION ALL SELECT i + 1 FROM n WHERE i < ${MAX_SMALL_TABLE_ROWS})
    SELECT hex(randomblob(20)) AS value FROM n`);
  const indexes = `
    CREATE INDEX online_sample ON sample (value);
    CREATE INDEX online_event ON event (source);
    CREATE INDEX online_ticket ON ticket (children, key);`;
  await application.atPeak(() => migrate(site, indexes, '--online'));
  assert.equal(await numberFrom(site, "SELECT count(*) FROM sqlite_schema WHERE name GLOB 'online_*'"), 3);
  await application.untilProgress('write');
  assert.deepEqual(await db.query('PRAGMA integrity_check', [], { rows: 'array' }), [['ok']]);
  await db.exec('DROP TABLE sample');
}

/** Drops the column of `addColumn`, and an index of `addIndexesOnline`. */
export function rebuildTickets(site: Site): Promise<void> {
  return migrate(site, `${rebuildSql('ticket', TICKET_COLUMNS, 'id, key, parent, status, children')} ${TICKET_INDEX};`);
}

/** Drops the index of `addIndex`, and one of `addIndexesOnline`. */
export async function rebuildEvents(site: Site): Promise<void> {
  const count = await eventCount(site);
  await migrate(site, rebuildSql('event', EVENT_COLUMNS, '*'));
  assert.equal(await eventCount(site), count);
}

function* csvChunks(rows: number): Generator<string> {
  const line = (): string => `1,${Math.random().toString(36).padEnd(100, '.')}\n`;
  yield 'source,payload\n';
  for (let left = rows; left > 0; left -= BATCH_ROWS) {
    yield Array.from({ length: Math.min(left, BATCH_ROWS) }, line).join('');
  }
}

/** Fills the large table to its size. */
export async function importCsv(site: Site, flags = ''): Promise<void> {
  const { deployment, rows } = site;
  await writeFile(deployment.pathOf('events.csv'), csvChunks(rows - (await eventCount(site))));
  await deployment.succeed('sql', DATABASE, `.import --header ${flags} events.csv event`);
  assert.equal(await eventCount(site), rows);
}

export const importInBatches = (site: Site): Promise<void> => importCsv(site, `--batch ${BATCH_ROWS}`);

async function deleteOldestQuarter(site: Site, deleteBelow: (id: number) => Promise<unknown>): Promise<void> {
  const count = await eventCount(site);
  const quarter = Math.floor(count / 4);
  await deleteBelow(await numberFrom(site, `SELECT id FROM event ORDER BY id LIMIT 1 OFFSET ${quarter}`));
  assert.equal(await eventCount(site), count - quarter);
}

export function deleteAtOnce(site: Site): Promise<void> {
  return deleteOldestQuarter(site, id =>
    site.deployment.succeed('sql', DATABASE, `DELETE FROM event WHERE id < ${id}`),
  );
}

export function deleteInBatches(site: Site): Promise<void> {
  const sql = `DELETE FROM event WHERE id IN (SELECT id FROM event WHERE id < ? LIMIT ${BATCH_ROWS})`;
  return deleteOldestQuarter(site, async id => {
    for (;;) {
      const { rowsAffected } = await site.db.exec(sql, [id]);
      if (rowsAffected === 0) break;
    }
  });
}

export async function vacuum(site: Site): Promise<void> {
  const before = await numberFrom(site, 'PRAGMA page_count');
  await site.deployment.succeed('sql', DATABASE, 'VACUUM');
  const after = await numberFrom(site, 'PRAGMA page_count');
  assert.ok(after < before, `VACUUM left ${after} of ${before} pages`);
}

/** Holds the write lock beyond the timeouts, however small the database and fast the machine. */
export async function holdLock({ db, application }: Site): Promise<void> {
  await db.transaction(async tx => {
    const endMs = performance.now() + LONG_LOCK_MS;
    while (performance.now() < endMs) {
      await tx.exec('INSERT INTO source DEFAULT VALUES');
      await application.untilProgress('read');
    }
  });
}

/** The check of the tickets shows whether the undo has reverted the mistake, and nothing else. */
export async function undoUpdate({ deployment, application }: Site): Promise<void> {
  await application.atPeak(() => deployment.succeed('sql', DATABASE, "UPDATE ticket SET status = 'closed'"));
  await application.untilProgress();
  const filter = ['--table', 'ticket', '--min-rows', String(INITIAL_TICKETS), '--limit', '1'];
  const { entry } = JSON.parse(await deployment.succeed('history', DATABASE, ...filter, '--json')) as { entry: number };
  await deployment.succeed(
    'undo',
    DATABASE,
    '--entry',
    String(entry),
    '--table',
    'ticket',
    '--merge',
    '--skip-conflicts',
    '--yes',
  );
}

/** Checks that a copy has every write that was acknowledged before it began, and deletes it. */
async function checkCopy(site: Site, copyTo: (database: string) => Promise<unknown>): Promise<void> {
  const { deployment, application } = site;
  const database = 'staging';
  const outcomes = application.outcomes();
  await copyTo(database);
  const db = await deployment.connect({ database });
  await site.check(db, outcomes);
  assert.equal(await eventCount({ ...site, db }), await eventCount(site));
  await db.close();
  await deployment.succeed('delete', database, '--yes');
}

export function fork(site: Site): Promise<void> {
  return checkCopy(site, database => site.deployment.succeed('fork', DATABASE, '--as', database));
}

export function exportAndImport(site: Site): Promise<void> {
  return checkCopy(site, async database => {
    await site.deployment.succeed('export', DATABASE, 'copy.db', '--force');
    await site.deployment.succeed('import', database, 'copy.db', '--replace');
  });
}
