/** The full-length runs of `test/simulation/archive-months.ts`. */

import { HOUR_MS } from '../src/recovery/archive/archived-node.ts';
import { MonthsRun } from '../test/simulation/archive-months.ts';
import { scriptArguments } from './options.ts';

const USAGE = `node dist/scripts/archive-months.js [--busy]

Simulates the archive of three nodes with leader changes, outages and 30 days of retention. Prints what each month costs,
restores random commits, and fails if the last month costs a tenth more than the second. By default it simulates a year with
a commit every three hours, which takes a few minutes.

  --busy                  90 days with one commit a second instead, which takes about 100 minutes`;

const { values } = scriptArguments({ busy: { type: 'boolean' } }, USAGE);
const months = values.busy === true ? { count: 3, commitEveryMs: 1000 } : { count: 12, commitEveryMs: 3 * HOUR_MS };
await new MonthsRun({ ...months, days: 30 }).run((month, number) =>
  console.log(`month ${number}: ${JSON.stringify(month)}`),
);
