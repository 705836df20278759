/**
 * The TPC-B transaction and the tables of pgbench, in SQL that both databases accept. There are as many branches as
 * callers at most, so that PostgreSQL rarely waits for a row lock, but only 100,000 accounts in total.
 */

import { MAX_CALLERS } from './plan.ts';

const SIZES = { branches: MAX_CALLERS, tellers: 10 * MAX_CALLERS, accounts: 100_000 };

/** Runs a statement with the parameters `$1`, `$2` and so on. */
export type Run = (sql: string, values: number[]) => PromiseLike<unknown>;

export const TPCB_SCHEMA: readonly string[] = [
  'CREATE TABLE branches (bid INTEGER PRIMARY KEY, bbalance INTEGER, filler CHAR(88))',
  'CREATE TABLE tellers (tid INTEGER PRIMARY KEY, bid INTEGER, tbalance INTEGER, filler CHAR(84))',
  'CREATE TABLE accounts (aid INTEGER PRIMARY KEY, bid INTEGER, abalance INTEGER, filler CHAR(84))',
  'CREATE TABLE history (tid INTEGER, bid INTEGER, aid INTEGER, delta INTEGER, mtime TIMESTAMP, filler CHAR(22))',
];

const fill = (table: keyof typeof SIZES, columns: string): string =>
  `WITH RECURSIVE c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c WHERE x < ${SIZES[table]})
   INSERT INTO ${table} SELECT x, ${columns} FROM c`;

export const TPCB_ROWS: readonly string[] = [
  fill('branches', '0, NULL'),
  fill('tellers', `1 + x % ${SIZES.branches}, 0, NULL`),
  fill('accounts', `1 + x % ${SIZES.branches}, 0, '${' '.repeat(84)}'`),
];

/** Queries that return 0 if no update was lost. */
export const TPCB_INVARIANTS: readonly string[] = Object.keys(SIZES).map(
  table =>
    `SELECT (SELECT coalesce(sum(${table[0]}balance), 0) FROM ${table}) - coalesce(sum(delta), 0) AS n FROM history`,
);

const upTo = (count: number): number => 1 + Math.floor(Math.random() * count);

/** The statements between BEGIN and COMMIT. */
export async function tpcb(run: Run): Promise<void> {
  const [aid, tid, bid] = [upTo(SIZES.accounts), upTo(SIZES.tellers), upTo(SIZES.branches)];
  const delta = upTo(10_001) - 5001;
  await run('UPDATE accounts SET abalance = abalance + $1 WHERE aid = $2', [delta, aid]);
  await run('SELECT abalance FROM accounts WHERE aid = $1', [aid]);
  await run('UPDATE tellers SET tbalance = tbalance + $1 WHERE tid = $2', [delta, tid]);
  await run('UPDATE branches SET bbalance = bbalance + $1 WHERE bid = $2', [delta, bid]);
  const insert = 'INSERT INTO history (tid, bid, aid, delta, mtime) VALUES ($1, $2, $3, $4, CURRENT_TIMESTAMP)';
  await run(insert, [tid, bid, aid, delta]);
}
