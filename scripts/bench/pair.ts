/** Compares the INSERT throughput of two nodes and a witness with that of three nodes. */

import path from 'node:path';
import { connect } from '../../src/client/index.ts';
import { startCluster } from './cluster.ts';
import { describeRounds, interleave, repeat, warmUpInTurns, type Benchmark, type Limit } from './plan.ts';
import { medianCell, ratioCell } from './tables.ts';

const ROW = 'x'.repeat(100);

export const pair: Benchmark = {
  summary: 'INSERTs on two nodes and a witness, compared with three nodes',
  defaults: { rounds: 7, seconds: 0.25, 'warm-up': 3000, callers: [1, 16, 64] },
  async measure(directory, plan) {
    const witness = ['--voters', '3', '--witness', path.join(directory, 'witness')];
    const sides = [];
    for (const count of [2, 3]) {
      const nodes = await startCluster(path.join(directory, String(count)), count, count === 2 ? witness : []);
      const db = await connect({ servers: nodes.map(({ address }) => address), database: 'bench.db' });
      await db.exec('CREATE TABLE t (v TEXT)');
      const insert = async (callers: number, limit: Limit): Promise<number> =>
        (await repeat(callers, limit, () => db.exec('INSERT INTO t VALUES (?)', [ROW]))).rate;
      sides.push(insert);
    }
    for (const callers of [1, Math.max(...plan.callers)]) {
      await warmUpInTurns(sides, plan['warm-up'], (insert, calls) => insert(callers, { calls }));
    }
    const table = [['callers', 'two nodes/s', 'three nodes/s', 'two : three']];
    for (const callers of plan.callers) {
      const [two, three] = await interleave(sides, plan.rounds, insert => insert(callers, { seconds: plan.seconds }));
      table.push([String(callers), medianCell(two, Number), medianCell(three, Number), ratioCell(two, three)]);
    }
    return { tables: [[`INSERTs per second, in ${describeRounds(plan)}.`, table]] };
  },
};
