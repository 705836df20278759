/** Measures the erasure of a small tenant beside a large database. */

import { readFileSync } from 'node:fs';
import { connectMany, type Client } from '../../src/client/index.ts';
import { startCluster, type NodeProcess } from './cluster.ts';
import { timed, type Benchmark } from './plan.ts';
import { number } from './tables.ts';

const MEGABYTES_PER_INSERT = 5;

async function fill(db: Client, megabytes: number): Promise<void> {
  await db.exec('CREATE TABLE IF NOT EXISTS t (body)');
  for (let left = megabytes; left > 0; left -= MEGABYTES_PER_INSERT) {
    const rows = 250 * Math.min(left, MEGABYTES_PER_INSERT);
    await db.sql`WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ${rows}) INSERT INTO t SELECT randomblob(4000) FROM n`;
  }
}

/** Counts all write calls, including those on sockets. */
function writtenBytes({ child }: NodeProcess): number {
  return Number(/^wchar: (\d+)/m.exec(readFileSync(`/proc/${child!.pid}/io`, 'utf8'))![1]);
}

export const erasure: Benchmark = {
  summary: 'erasing tenants of 1 MB beside --size MB of other data, on three nodes',
  defaults: { size: 5000, rounds: 3 },
  async measure(directory, { size, rounds }) {
    const nodes = await startCluster(directory, 3, []);
    const tenants = await connectMany({ servers: nodes.map(({ address }) => address) });
    const names = Array.from({ length: rounds }, (_, i) => `tenant-${i + 1}`);
    // The tenants' pages lie between those of the large database.
    for (const name of names) {
      await fill(tenants.get(name), 1);
      await fill(tenants.get('large'), Math.ceil(size / rounds));
    }
    const table = [['erasure', 'time (s)', 'most written by a node (MB)']];
    for (const name of names) {
      const before = nodes.map(writtenBytes);
      const ms = await timed(async () => {
        const { unreached } = await tenants.delete(name, { erase: true });
        if (unreached.length > 0) throw new Error(`${unreached[0]!.address} was not reached`);
      });
      table.push([
        name,
        number(ms / 1000),
        number(Math.max(...nodes.map((node, i) => writtenBytes(node) - before[i]!)) / 1e6),
      ]);
    }
    await tenants.close();
    for (const node of nodes) await node.stop();
    return { tables: [[`Tenants of 1 MB beside ${number(size)} MB, on three nodes.`, table]] };
  },
};
