/** The states in which the last release leaves its data directory. */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { administer } from '../../../src/client/index.ts';
import { listHistory } from '../../../src/recovery/point-in-time/index.ts';
import { Connection } from '../../support/client/connection.ts';
import { fill, fork, FORKS } from '../../support/cluster/content.ts';
import { rootFileWritten } from '../../support/cluster/root-files.ts';

/** How the old node is stopped. */
export type End = 'SIGTERM' | 'SIGKILL';

export interface State {
  readonly name: string;
  readonly end: End;
  readonly isInGate?: boolean;
  /** Options of both versions. */
  readonly args?: (folder: string) => readonly string[];
  /** Databases in addition to those of `fill`. */
  readonly databases?: readonly string[];
  readonly write: (address: string) => Promise<void>;
  /** What the node is doing when it is stopped. */
  readonly last?: (address: string, directory: string) => Promise<void>;
  /** Runs after this version has written to the databases. */
  readonly check?: (address: string) => Promise<void>;
}

export async function run(address: string, database: string, ...statements: readonly string[]): Promise<void> {
  const client = await Connection.open(address, database);
  for (const sql of statements) await client.exec(sql);
  client.close();
}

export async function stages(address: string, count: number): Promise<void> {
  for (let stage = 0; stage < count; stage++) await fill(address, stage);
}

const rows = (count: number, columns: string): string =>
  `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count}) SELECT ${columns} FROM n`;
/** Statements that change `mib` MiB of pages in one transaction. */
export const large = (mib: number): string => `INSERT INTO big (bytes) ${rows(mib * 256, 'randomblob(4000)')}`;
export const BIG = 'CREATE TABLE big (id INTEGER PRIMARY KEY, bytes BLOB)';

export const STATES: readonly State[] = [
  { name: 'a clean stop', end: 'SIGTERM', write: address => stages(address, 2) },
  { name: 'kill -9', end: 'SIGKILL', write: address => stages(address, 2) },
  {
    name: 'snapshots, and a log that continues from the last one',
    end: 'SIGKILL',
    isInGate: true,
    args: () => ['--snapshot-threshold', '100', '--snapshot-trailing', '20'],
    write: address => stages(address, 4),
    last: async (_, directory) => {
      const names = readdirSync(directory);
      assert.ok(
        names.some(name => name.startsWith('snapshot-')),
        names.join(' '),
      );
    },
  },
  {
    name: 'open transactions',
    end: 'SIGKILL',
    databases: ['big.db'],
    write: async address => {
      await stages(address, 1);
      await run(address, 'big.db', BIG, large(2));
    },
    last: async address => {
      for (const [database, sql] of [
        ['big.db', large(6)],
        ['main.db', 'DELETE FROM account'],
        ['blobs.db', 'DROP TABLE blob'],
      ] as const) {
        const client = await Connection.open(address, database);
        await client.exec('BEGIN');
        await client.exec(sql);
      }
    },
  },
  {
    name: 'thousands of writes to the same pages',
    end: 'SIGKILL',
    databases: ['counter.db'],
    write: async address => {
      // The counter alone is too small for the page file.
      await stages(address, 1);
      await run(
        address,
        'counter.db',
        'CREATE TABLE counter (id INTEGER PRIMARY KEY, n)',
        'INSERT INTO counter VALUES (1, 0)',
      );
      const clients = await Promise.all(Array.from({ length: 8 }, () => Connection.open(address, 'counter.db')));
      await Promise.all(
        clients.map(async client => {
          for (let write = 0; write < 400; write++) await client.exec('UPDATE counter SET n = n + 1');
          client.close();
        }),
      );
    },
  },
  {
    name: 'large transactions',
    end: 'SIGKILL',
    isInGate: true,
    databases: ['big.db', 'other.db'],
    write: async address => {
      await run(address, 'big.db', BIG, large(20));
      await run(address, 'other.db', BIG, large(10), 'UPDATE big SET bytes = randomblob(3000)');
      await run(address, 'big.db', 'UPDATE big SET bytes = zeroblob(3999) WHERE id % 2');
    },
  },
  {
    name: 'VACUUM, deleted databases, other settings, and names of all kinds',
    end: 'SIGKILL',
    databases: ['shrunk.db', 'incremental.db', 'again.db', 'my data', 'Ünïcode 資料.sqlite3', 'wide.db'],
    write: async address => {
      await run(address, 'shrunk.db', BIG, large(4), 'DELETE FROM big WHERE id % 5', 'VACUUM');
      await run(
        address,
        'incremental.db',
        'PRAGMA auto_vacuum = INCREMENTAL',
        BIG,
        large(2),
        'DELETE FROM big WHERE id > 9',
      );
      await run(address, 'incremental.db', 'PRAGMA incremental_vacuum(100)');
      await run(address, 'again.db', BIG, large(1), 'BEGIN IMMEDIATE', 'PRAGMA delete_database', 'COMMIT');
      await run(address, 'again.db', 'CREATE TABLE later (a)', "INSERT INTO later VALUES ('x')");
      for (const name of ['my data', 'Ünïcode 資料.sqlite3'])
        await run(address, name, 'CREATE TABLE t (a)', 'INSERT INTO t VALUES (1)');
      await run(
        address,
        'wide.db',
        "PRAGMA encoding = 'UTF-16le'",
        'CREATE TABLE t (a)',
        "INSERT INTO t VALUES ('資料')",
      );
    },
  },
  {
    name: 'a page file, and a log that continues from its root file',
    end: 'SIGKILL',
    isInGate: true,
    databases: ['big.db'],
    write: async address => {
      await stages(address, 1);
      await run(
        address,
        'big.db',
        BIG,
        large(35),
        large(35),
        // The first snapshot may begin before the second insert commits. It is then a whole one, so cause another.
        'UPDATE big SET bytes = randomblob(length(bytes))',
        'UPDATE big SET bytes = zeroblob(3999) WHERE id % 99 = 0',
      );
    },
    last: (_, directory) => rootFileWritten(directory),
  },
  {
    name: 'an encrypted node',
    end: 'SIGKILL',
    isInGate: true,
    // The test itself connects without encryption.
    args: folder => ['--secret-file', path.join(folder, 'cluster.secret'), '--plain-text-until', '2100-01-01T00:00Z'],
    write: address => stages(address, 1),
  },
  {
    name: 'an archive',
    end: 'SIGKILL',
    isInGate: true,
    args: folder => ['--archive', path.join(folder, 'archive')],
    write: address => stages(address, 2),
    last: verifyArchive,
    check: verifyArchive,
  },
  {
    name: 'forks in the log and in an archive',
    end: 'SIGKILL',
    args: folder => ['--archive', path.join(folder, 'archive')],
    isInGate: true,
    databases: FORKS,
    write: address => stages(address, 1).then(() => fork(address)),
    last: verifyArchive,
    check: verifyArchive,
  },
  {
    name: 'a large commit in an archive, whose chunk has an index',
    end: 'SIGKILL',
    args: folder => ['--archive', path.join(folder, 'archive')],
    databases: ['big.db'],
    write: address => stages(address, 1).then(() => run(address, 'big.db', BIG, large(2))),
    last: async (address, directory) => {
      await verifyArchive(address);
      const names = readdirSync(path.join(directory, '../archive'), { recursive: true, encoding: 'utf8' });
      assert.ok(names.some(name => name.includes('log-index/')));
    },
    check: async address => {
      const inserted: number[] = [];
      for await (const { tables } of listHistory({ servers: [address] }, 'big.db', { tables: ['big'], minRows: 1 })) {
        inserted.push(tables[0]!.inserted);
      }
      assert.deepEqual(inserted, [512]);
    },
  },
];

async function verifyArchive(address: string): Promise<void> {
  assert.equal((await administer({ servers: [address] }).verifyArchive()).defect, undefined);
}
