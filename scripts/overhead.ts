/**
 * Measures what `@libsql/client` waits for our node: the same queries go to a bare HTTP server, which returns the same
 * bytes from memory. Both servers are processes of their own, and take turns.
 */

import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { numberOption } from '../src/cli/usage.ts';
import { load, type Libsql, type LibsqlClient } from '../test/support/builds/packages.ts';
import { freePort, NodeProcess } from './bench/cluster.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `npm run overhead -- [--rounds N]

Measures how much longer @libsql/client takes with this node than with a bare HTTP server that returns the same bytes.
Needs the packages of test/interop/clients: npm ci --ignore-scripts --prefix test/interop/clients

  --rounds N   how often each query is measured (default 20); the median counts`;

const { values } = scriptArguments({ rounds: { type: 'string' } }, USAGE);
const rounds = orUsage(USAGE, () => numberOption('rounds', values.rounds, [1, 10_000])) ?? 20;

const ROWS = 20_000;
const WARM_UP_ROUNDS = 5;
/** How often each query runs in a round. */
const QUERIES: readonly (readonly [title: string, sql: string, count: number])[] = [
  ['1 row', 'SELECT * FROM t WHERE id = 77', 100],
  [`${ROWS} rows`, 'SELECT * FROM t', 1],
];

/** PUT sets the answer to every POST. */
const BARE = `
  let answer = Buffer.alloc(0);
  require('node:http').createServer(async (request, response) => {
    const body = Buffer.concat(await request.toArray());
    if (request.method === 'PUT') answer = body;
    if (request.method !== 'POST') return response.end();
    response.writeHead(200, { 'content-type': 'application/json', 'content-length': answer.length }).end(answer);
  }).listen(Number(process.argv[1]), '127.0.0.1', () => console.log('ready'));`;

const { createClient } = await load<Libsql>('@libsql/client');
const folder = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-overhead-'));
const [ours, bare] = [`http://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`];
const http = ['--http', new URL(ours).host];
const node = new NodeProcess(1n, `127.0.0.1:${await freePort()}`, path.join(folder, 'data'), http);
await node.start();
const bareServer = spawn(process.execPath, ['--eval', BARE, new URL(bare).port], {
  stdio: ['ignore', 'pipe', 'inherit'],
});
await new Promise(resolve => bareServer.stdout.once('data', resolve));

async function timeOf(client: LibsqlClient, sql: string, count: number): Promise<number> {
  const startMs = performance.now();
  for (let i = 0; i < count; i++) await client.execute(sql);
  return performance.now() - startMs;
}

const median = (list: readonly number[]): number => list.toSorted((a, b) => a - b)[list.length >> 1]!;

try {
  const [client, bareClient] = [createClient({ url: `${ours}/app/` }), createClient({ url: `${bare}/app/` })];
  await client.executeMultiple(`CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, price REAL, note TEXT);
    WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < ${ROWS})
    INSERT INTO t SELECT n, 'name ' || n, n * 1.25, iif(n % 10 = 0, NULL, 'a note about row ' || n) FROM s`);
  for (const [title, sql, count] of QUERIES) {
    const body = JSON.stringify({ requests: [{ type: 'execute', stmt: { sql, want_rows: true } }, { type: 'close' }] });
    const answer = await fetch(`${ours}/app/v2/pipeline`, { method: 'POST', body });
    await fetch(bare, { method: 'PUT', body: await answer.text() });
    const times: [ours: number, bare: number][] = [];
    for (let round = -WARM_UP_ROUNDS; round < rounds; round++) {
      const both: [number, number] = [await timeOf(client, sql, count), await timeOf(bareClient, sql, count)];
      if (round >= 0) times.push(both);
    }
    const [mine, least] = [median(times.map(([time]) => time)) / count, median(times.map(([, time]) => time)) / count];
    console.log(
      `${title}: ${mine.toFixed(2)} ms, bare server ${least.toFixed(2)} ms, ratio ${(mine / least).toFixed(2)}`,
    );
  }
} finally {
  bareServer.kill();
  await node.stop();
  rmSync(folder, { recursive: true });
}
process.exit();
