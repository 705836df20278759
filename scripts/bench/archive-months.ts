/** The full-length runs of `test/simulation/archive-months.ts`. They fail if the last month costs a tenth more than the second. */

import { HOUR_MS } from '../../src/recovery/archive/archived-node.ts';
import { MonthsRun } from '../../test/simulation/archive-months.ts';
import type { Benchmark } from './plan.ts';

export const archiveMonths: Benchmark = {
  summary: 'The simulated cost of an archive over --size months. busy commits every second: half an hour per month',
  defaults: { size: 12, workloads: ['quiet'] },
  workloads: ['quiet', 'busy'],
  async measure(_, { size, workloads }) {
    for (const workload of workloads) {
      const run = new MonthsRun({ count: size, days: 30, commitEveryMs: workload === 'busy' ? 1000 : 3 * HOUR_MS });
      await run.run((month, number) => console.log(`month ${number}: ${JSON.stringify(month)}`));
    }
  },
};
