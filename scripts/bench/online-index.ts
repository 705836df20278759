/** Measures what writers notice of an index build: online, blocking, and PostgreSQL's concurrent one. */

import { randomUUID } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { nodejsHost } from '../../src/base/host/index.ts';
import { connect, DqliteError, type Client } from '../../src/client/index.ts';
import { forkInstantly } from '../../src/recovery/index.ts';
import { startCluster } from './cluster.ts';
import { timed, type Benchmark } from './plan.ts';
import { postgresPool, postgresPrograms, startPostgres } from './postgres.ts';
import { newFolder, portOf, stop } from './servers.ts';
import { number } from './tables.ts';

const PAUSE_MS = 30;
const WARM_UP_MS = 2500;
const ROWS_PER_INSERT = 200_000;

type Write = () => Promise<unknown>;

interface Case {
  readonly label: string;
  readonly online: boolean;
  readonly pauseMs: number;
  readonly writers: (db: Client, oldId: () => string) => Write[];
}

/** Two autocommit writers, one default transaction and one optimistic transaction. */
const fourWriters: Case['writers'] = (db, oldId) => [
  () => db.exec('INSERT INTO mail VALUES (?, ?, 1)', [randomUUID(), randomUUID()]),
  () => db.exec('DELETE FROM mail WHERE id = ?', [oldId()]),
  () => db.transaction(tx => tx.exec('UPDATE mail SET id = ?, recipient = NULL WHERE id = ?', [randomUUID(), oldId()])),
  () =>
    db.transaction(tx => tx.exec('UPDATE mail SET recipient = ? WHERE id = ?', [`a${randomUUID()}`, oldId()]), {
      retries: 10,
    }),
];

/** Without another writer, only a commit of the build can make it fail. */
const deferredWriter: Case['writers'] = (db, oldId) => [
  () =>
    db.transaction(
      async tx => {
        await tx.query('SELECT at FROM mail WHERE id = ?', [oldId()]);
        await tx.exec('UPDATE mail SET at = 1 WHERE id = ?', [oldId()]);
      },
      { mode: 'deferred' },
    ),
];

const CASES: Readonly<Record<string, Case>> = {
  blocking: { label: 'blocking', online: false, pauseMs: PAUSE_MS, writers: fourWriters },
  online: { label: 'online', online: true, pauseMs: PAUSE_MS, writers: fourWriters },
  'no-pause': { label: 'online, writers without a pause', online: true, pauseMs: 0, writers: fourWriters },
  deferred: { label: 'online, one deferred writer', online: true, pauseMs: PAUSE_MS, writers: deferredWriter },
};

/** Returns a row of the table. */
async function measureBuild(label: string, writers: Write[], pauseMs: number, build: Write): Promise<string[]> {
  let [count, longestMs, isRunning] = [0, 0, true];
  const errors = new Map<string, number>();
  const loops = writers.map(async write => {
    while (isRunning) {
      const ms = await timed(() =>
        write().catch(({ sqliteName, code }: DqliteError) => {
          errors.set(sqliteName ?? code, (errors.get(sqliteName ?? code) ?? 0) + 1);
        }),
      );
      [count, longestMs] = [count + 1, Math.max(longestMs, ms)];
      if (pauseMs > 0) await sleep(pauseMs);
    }
  });
  await sleep(WARM_UP_MS);
  [count, longestMs] = [0, 0];
  let outcome = '';
  const buildMs = await timed(() =>
    build().catch((error: unknown) => {
      if (!(error instanceof DqliteError)) throw error;
      console.error(error.message);
      outcome = 'failed after ';
    }),
  );
  isRunning = false;
  await Promise.all(loops);
  const failed = [...errors].map(([name, times]) => `${number(times)} ${name}`).join(', ');
  return [label, outcome + number(buildMs / 1000), number(longestMs), number(count), failed || '0'];
}

/** `root` selects the build of the nodes. */
async function measureOurs(directory: string, rows: number, cases: Case[], oldId: () => string, root?: string) {
  const nodes = await startCluster(directory, 3, [], root);
  const servers = nodes.map(({ address }) => address);
  const migrations = newFolder(directory, 'migrations');
  const index = 'CREATE INDEX mail_recipient ON mail (recipient COLLATE NOCASE, at DESC);';
  writeFileSync(path.join(migrations, '1_index.sql'), index);
  await using base = await connect({ servers, database: 'base' });
  await base.exec('CREATE TABLE mail (id TEXT NOT NULL PRIMARY KEY, recipient TEXT, at)');
  for (let first = 0; first < rows; first += ROWS_PER_INSERT) {
    await base.sql`WITH n (i) AS (SELECT ${first} UNION ALL SELECT i + 1 FROM n LIMIT ${Math.min(ROWS_PER_INSERT, rows - first)})
      INSERT INTO mail SELECT printf('m%08d', i), iif(i % 9, iif(i % 2, 'a', 'A') || hex(randomblob(12)), NULL),
      iif(i % 5, i % 999, 'never') FROM n`;
  }
  const lines = [];
  for (const [position, { label, online, pauseMs, writers }] of cases.entries()) {
    const database = `case-${position}`;
    await forkInstantly('base', { host: nodejsHost(), servers, database });
    await using db = await connect({ servers, database });
    const name = `${root === undefined ? 'ours' : 'baseline'}, ${label}`;
    lines.push(await measureBuild(name, writers(db, oldId), pauseMs, () => db.migrate(migrations, { online })));
  }
  for (const node of nodes) await node.stop();
  return lines;
}

async function measurePostgres(programs: string, directory: string, rows: number, oldId: () => string) {
  const server = await startPostgres(programs, newFolder(directory, 'postgres'), {
    load: async pool =>
      void (await pool.query(`CREATE TABLE mail (id text PRIMARY KEY, recipient text, at integer);
        INSERT INTO mail SELECT 'm' || lpad(i::text, 8, '0'), CASE WHEN i % 9 > 0 THEN left(md5(i::text), 25) END, i % 999
        FROM generate_series(0, ${rows - 1}) AS i; ANALYZE`)),
  });
  const pool = postgresPool(portOf(server), server.secret, 5);
  const writers = [
    () => pool.query('INSERT INTO mail VALUES ($1, $2, 1)', [randomUUID(), randomUUID()]),
    () => pool.query('DELETE FROM mail WHERE id = $1', [oldId()]),
    () => pool.query('UPDATE mail SET id = $1, recipient = NULL WHERE id = $2', [randomUUID(), oldId()]),
    () => pool.query('UPDATE mail SET recipient = $1 WHERE id = $2', [`a${randomUUID()}`, oldId()]),
  ];
  const line = await measureBuild('PostgreSQL, concurrently', writers, PAUSE_MS, () =>
    pool.query('CREATE INDEX CONCURRENTLY ON mail (lower(recipient), at DESC)'),
  );
  await pool.end();
  await stop(server);
  return line;
}

export const onlineIndex: Benchmark = {
  summary: 'the longest write during an index build on --size rows, compared with PostgreSQL',
  defaults: { size: 3_000_000, workloads: Object.keys(CASES), sides: ['PostgreSQL'], baseline: '' },
  workloads: Object.keys(CASES),
  sides: ['PostgreSQL', 'baseline'],
  limitSeconds: 400,
  async measure(directory, { size, workloads, sides, baseline }) {
    const oldId = (): string => `m${String(Math.floor(Math.random() * size)).padStart(8, '0')}`;
    const cases = workloads.map(name => CASES[name]!);
    const lines = await measureOurs(directory, size, cases, oldId);
    if (sides.includes('baseline'))
      lines.push(...(await measureOurs(newFolder(directory, 'baseline'), size, cases, oldId, baseline)));
    const programs = sides.includes('PostgreSQL') ? postgresPrograms() : undefined;
    if (programs !== undefined) lines.push(await measurePostgres(programs, directory, size, oldId));
    const caption = `One build each on ${number(size)} rows, with default timeouts. Unless noted, four writers pause ${PAUSE_MS} ms.`;
    return { tables: [[caption, [['build', 'time (s)', 'longest write (ms)', 'writes', 'failed writes'], ...lines]]] };
  },
};
