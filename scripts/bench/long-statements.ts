/**
 * Measures one client while another runs multi-second statements in a loop, over the wire protocol or HTTP. Each measurement is
 * paired with one without these statements, because the machine may have other load. An idle cluster with the same options
 * shows which elections the machine causes.
 */

import http from 'node:http';
import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import { connect, DqliteError, type Client } from '../../src/client/index.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { startCluster, type NodeProcess } from './cluster.ts';
import type { LoadResult } from './load.ts';
import type { Benchmark, Plan } from './plan.ts';
import { load } from './servers.ts';
import { medianCell, ratioCell, type Tables } from './tables.ts';

const ROWS = 600_000;
const CHUNK = 2000;
/** The long statements are running after this time. */
const BEGIN_MS = 300;
const ATTEMPTS = 10;
/** Tuned for the loopback network. */
const OPTIONS = ['--latency-ms', '10', '--http', '127.0.0.1:0'];
const DATABASE = 'long.db';

/** Each statement is idempotent, because the leader can change during setup on a busy machine. */
const SETUP = [
  'CREATE TABLE IF NOT EXISTS long (id INTEGER PRIMARY KEY, text TEXT)',
  'CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5 (text)',
  `INSERT OR REPLACE INTO words (rowid, text) VALUES (1, replace(hex(zeroblob(150000)), '0', 'a '))`,
  ...Array.from(
    { length: ROWS / CHUNK },
    (
      _,
      chunk,
    ) => `WITH RECURSIVE n (i) AS (SELECT ${chunk * CHUNK + 1} UNION ALL SELECT i + 1 FROM n WHERE i < ${(chunk + 1) * CHUNK})
      INSERT OR REPLACE INTO long SELECT i, 'a text that is not short ' || i || hex(randomblob(30)) FROM n`,
  ),
];

const LARGE = 'WITH large (text) AS MATERIALIZED (SELECT hex(zeroblob(15000000)))';
const ENDLESS = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n';

/** Each statement, and the number of clients that run it. */
const STATEMENTS: Readonly<Record<string, readonly [sql: string, clients: number]>> = {
  'count(DISTINCT)': ['SELECT count(DISTINCT text) FROM long', 1],
  'GROUP BY': ['SELECT substr(text, 1, 60), count(*) FROM long GROUP BY 1 ORDER BY 2 DESC LIMIT 1', 1],
  'ORDER BY random()': ['SELECT id, text FROM long ORDER BY random()', 1],
  'texts of 30 MB': [
    `${LARGE} SELECT ${Array(60).fill('x.text = y.text COLLATE NOCASE').join(' + ')} FROM large x, large y`,
    1,
  ],
  'full-text NEAR': [`SELECT count(*) FROM words WHERE words MATCH 'NEAR(${'"a" '.repeat(200)}, 100000)'`, 1],
  endless: [ENDLESS, 1],
  'ten endless': [ENDLESS, 10],
  'CREATE INDEX': ['DROP INDEX IF EXISTS by_text; CREATE INDEX by_text ON long (text)', 1],
  'UPDATE of 300,000 rows': ['UPDATE long SET text = text WHERE id <= 300000', 1],
};

async function measureBesideLong(folder: string, { rounds, seconds }: Plan): Promise<Tables> {
  const nodes = await startCluster(`${folder}/busy`, 3, OPTIONS);
  const idle = await startCluster(`${folder}/idle`, 3, OPTIONS);
  const servers = nodes.map(({ address }) => address);
  const db = await connect({ servers, database: DATABASE, acquireTimeoutMs: 30_000 });
  const table = [['statement', 'protocol', 'reads', 'p99.9 ms', 'INSERTs', 'p99.9 ms', 'elections / when idle']];
  const leader = async (): Promise<NodeProcess> => {
    const { address } = await db.cluster.leader();
    return nodes.find(node => node.address === address)!;
  };
  const measure = (workload: 'read' | 'small'): Promise<LoadResult> =>
    persistent(async () => load(await leader(), workload, 1, seconds));
  for (const sql of SETUP) await persistent(() => db.exec(sql));
  for (const workload of ['read', 'small'] as const) await measure(workload);
  for (const [statement, [sql, clients]] of Object.entries(STATEMENTS)) {
    for (const protocol of ['dqlite', 'HTTP'] as const) {
      console.error(`beside long statements: ${statement}, ${protocol}`);
      const run =
        protocol === 'dqlite' ? runAll(db, sql) : async (signal: AbortSignal) => ask(await leader(), sql, signal);
      const pairs = { read: { alone: [], beside: [] }, small: { alone: [], beside: [] } } as Record<
        'read' | 'small',
        { alone: LoadResult[]; beside: LoadResult[] }
      >;
      const [before, idleBefore] = [await termOf(nodes), await termOf(idle)];
      for (let round = 0; round < rounds; round++) {
        for (const workload of ['read', 'small'] as const) {
          pairs[workload].alone.push(await measure(workload));
          const controller = new AbortController();
          const running = Array.from({ length: clients }, () => repeat(run, controller.signal));
          await setTimeout(BEGIN_MS);
          pairs[workload].beside.push(await measure(workload));
          controller.abort();
          await Promise.all(running);
        }
      }
      const cells = Object.values(pairs).flatMap(({ alone, beside }) => [
        ratioCell(
          beside.map(({ rate }) => rate),
          alone.map(({ rate }) => rate),
        ),
        [beside, alone].map(turns => medianCell(turns, ({ p999 }) => p999 / 1000)).join(' / '),
      ]);
      const elections = `${(await termOf(nodes)) - before} / ${(await termOf(idle)) - idleBefore}`;
      table.push([statement, protocol, ...cells, elections]);
    }
  }
  return {
    tables: [["Another client's share of its usual throughput, and its latency with / without the statement.", table]],
  };
}

export const long: Benchmark = {
  summary: 'Point reads and INSERTs while other statements run for seconds',
  defaults: { rounds: 3, seconds: 1 },
  measure: measureBesideLong,
};

/** Retries the work, which fails if the leader changes. */
async function persistent<T>(work: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await work();
    } catch (error) {
      if (attempt === ATTEMPTS) throw error;
      await setTimeout(BEGIN_MS);
    }
  }
}

async function termOf(nodes: readonly NodeProcess[]): Promise<number> {
  const { term } = await clusterStatus(
    nodejsHost(),
    nodes.map(({ address }) => address),
  );
  return term ?? 0;
}

type Run = (signal: AbortSignal) => Promise<void>;

async function repeat(run: Run, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    try {
      await run(signal);
    } catch (error) {
      // Some statements fail because of their time limit or an election.
      if (!signal.aborted && !(error instanceof DqliteError) && !(error instanceof Error && 'code' in error))
        throw error;
    }
  }
}

const isRead = (sql: string): boolean => /^(?:SELECT|WITH)/.test(sql);

/** Runs the statements of an SQL string, and reads all rows. */
const runAll =
  (db: Client, sql: string): Run =>
  async signal => {
    if (!isRead(sql)) await db.exec(sql, [], { signal });
    else for await (const _row of db.query(sql, [], { signal })) if (signal.aborted) return;
  };

/** The same over HTTP. Uses a cursor, because there may be many rows. */
async function ask({ httpAddress }: NodeProcess, sql: string, signal: AbortSignal): Promise<void> {
  const [path, body] = isRead(sql) ? ['v3/cursor', { batch: { steps: [{ stmt: { sql } }] } }] : ['execute', { sql }];
  const request = http.request(`http://${httpAddress}/${DATABASE}/${path}`, { method: 'POST', signal });
  request.end(JSON.stringify(body));
  const [response] = (await once(request, 'response')) as [http.IncomingMessage];
  response.resume();
  await once(response, 'close');
  const { statusCode = 0 } = response;
  if (statusCode >= 400 && statusCode < 500) throw new Error(`HTTP refused a long statement with status ${statusCode}`);
}
