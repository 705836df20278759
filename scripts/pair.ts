/** Compares the INSERT throughput of two nodes and a witness with that of three nodes, in alternating rounds. */

import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { numberOption } from '../src/cli/usage.ts';
import { connect, type Client } from '../src/client/index.ts';
import { median } from '../test/support/median.ts';
import { startCluster } from './bench/cluster.ts';
import { orUsage, scriptArguments } from './options.ts';

const USAGE = `node dist/scripts/pair.js [--rounds N]

Compares the INSERT throughput of two nodes and a witness with that of three nodes on this machine.

  --rounds N   rounds of half a second, for each cluster and number of callers (default 15)`;

const ROUND_MS = 500;
const WARM_UP_ROUNDS = 3;

const { values } = scriptArguments({ rounds: { type: 'string' } } as const, USAGE);
const rounds = orUsage(USAGE, () => numberOption('rounds', values.rounds, [1, 1000])) ?? 15;

async function insertsPerSecond(db: Client, callers: number): Promise<number> {
  const startMs = performance.now();
  let count = 0;
  const call = async (): Promise<void> => {
    for (; performance.now() < startMs + ROUND_MS; count++)
      await db.exec('INSERT INTO t VALUES (?)', ['x'.repeat(100)]);
  };
  await Promise.all(Array.from({ length: callers }, call));
  return (1000 * count) / (performance.now() - startMs);
}

const folder = mkdtempSync(path.join(os.tmpdir(), 'dqlite-node-pair-'));
const clusters = [
  await startCluster(path.join(folder, 'two'), 2, ['--voters', '3', '--witness', path.join(folder, 'witness')]),
  await startCluster(path.join(folder, 'three'), 3, []),
];
try {
  const clients = await Promise.all(
    clusters.map(nodes => connect({ servers: nodes.map(({ address }) => address), database: 'bench.db' })),
  );
  for (const db of clients) await db.exec('CREATE TABLE t (v TEXT)');
  for (const callers of [1, 16, 64]) {
    const rates = clients.map((): number[] => []);
    for (let round = 0; round < WARM_UP_ROUNDS + rounds; round++) {
      for (const [i, db] of clients.entries()) rates[i]!.push(await insertsPerSecond(db, callers));
    }
    const [two, three] = rates.map(all => Math.round(median(all.slice(WARM_UP_ROUNDS)))) as [number, number];
    console.log(`${callers} callers: two nodes ${two}/s, three nodes ${three}/s, ratio ${(two / three).toFixed(2)}`);
  }
  for (const db of clients) await db.close();
} finally {
  await Promise.all(clusters.flat().map(node => node.stop()));
  rmSync(folder, { recursive: true });
}
