/**
 * A synchronous application, in a directory of its own: `sync-load.js LIBRARY`, where LIBRARY is a module name or the URL
 * of our driver. It answers each `SyncRequest`.
 */

import { createRequire } from 'node:module';
import { answerRequests } from './load-process.ts';
import { SYNC_WORKLOADS, type SyncRequest, type SyncTurn, type SyncWorkload } from './sync-workloads.ts';

/** The API that all libraries share. */
interface Database {
  exec(sql: string): unknown;
  prepare(sql: string): Readonly<Record<'run' | 'get' | 'all', (...values: readonly (number | string)[]) => unknown>>;
}

type Opens = new (file: string) => Database;

/** Applications that only contribute their node open a separate database, so that they do not mirror the measured one. */
const FILE = `sync-${process.pid}.db`;
const ROWS = 10_000;
const FILL = `INSERT INTO item WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${ROWS})
  SELECT i, 'item ' || i, i % 100 FROM n`;

async function open(library: string): Promise<Database> {
  // Unlike import, require also searches NODE_PATH.
  const loaded = (library.startsWith('file:') ? await import(library) : createRequire(import.meta.url)(library)) as
    | Opens
    | { readonly DatabaseSync: Opens };
  return 'DatabaseSync' in loaded ? new loaded.DatabaseSync(FILE) : new loaded(FILE);
}

const db = await open(process.argv[2]!);
// As durable as the cluster.
db.exec('PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL');
db.exec(`CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, amount INTEGER); ${FILL}`);
// Writes go to another table, so that every side scans the same rows.
db.exec('CREATE TABLE added (id INTEGER PRIMARY KEY, name TEXT, amount INTEGER)');
const point = db.prepare('SELECT * FROM item WHERE id = ?');
const some = db.prepare('SELECT * FROM item WHERE id > ? LIMIT 100');
const scan = db.prepare('SELECT * FROM item');
const insert = db.prepare('INSERT INTO added (name, amount) VALUES (?, ?)');
const load = db.prepare('INSERT INTO added (name, amount) SELECT value ->> 0, value ->> 1 FROM json_each(?)');
const rows = Array.from({ length: SYNC_WORKLOADS.bulk.rows }, () => ['new item', 1]);
let key = 0;
let added = 0;
const next = (): number => (key = (key + 7919) % (ROWS - 100));

const WORK: Record<SyncWorkload, () => unknown> = {
  read: () => point.get(next() + 1),
  range: () => some.all(next()),
  scan: () => scan.all(),
  insert: () => insert.run('new item', 1),
  transaction() {
    db.exec('BEGIN');
    point.get(next() + 1);
    insert.run('new item', 1);
    db.exec('COMMIT');
  },
  bulk() {
    db.exec('BEGIN');
    for (const row of rows) insert.run(...row);
    db.exec('COMMIT');
  },
  json: () => load.run(JSON.stringify(rows)),
};

function measure({ workload, seconds = Infinity, calls = Infinity }: SyncRequest): SyncTurn {
  const work = WORK[workload];
  const startCpu = process.cpuUsage();
  const startMs = performance.now();
  let count = 0;
  for (; count < calls && performance.now() < startMs + seconds * 1000; count++) work();
  const elapsedUs = (performance.now() - startMs) * 1000;
  const { user, system } = process.cpuUsage(startCpu);
  const { rows: rowsPerCall } = SYNC_WORKLOADS[workload];
  added += count * rowsPerCall;
  const units = count * Math.max(1, rowsPerCall);
  return { cpuUs: (user + system) / units, us: elapsedUs / units };
}

function verify(): void {
  const totals = db.prepare('SELECT count(*) AS count, total(amount) AS sum FROM added');
  const { count, sum } = totals.get() as { count: number; sum: number };
  if (count !== added || sum !== added) throw new Error(`added ${added} rows, but found ${count} with the sum ${sum}`);
}

await answerRequests((request: SyncRequest) => {
  const turn = measure(request);
  if (request.verify === true) verify();
  return turn;
});
process.exit();
