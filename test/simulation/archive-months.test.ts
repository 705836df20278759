/** The cost of an archive does not grow with its age. Scaled down: `npm run bench -- --only archive-months` runs a year. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { MonthsRun } from './archive-months.ts';
import { fullTest, repetitions } from '../support/gate.ts';

for (const [name, months] of [
  ['quiet', { count: repetitions(5, { gate: 3 }), days: 4, commitEveryMs: 3 * HOUR_MS }],
  ['busy', { count: repetitions(4, { gate: 3 }), days: 1, commitEveryMs: MINUTE_MS }],
] as const) {
  test(`the archive of a ${name} cluster covers its retention period at a constant cost`, t =>
    new MonthsRun(months).run((month, number) => t.diagnostic(`${number}: ${JSON.stringify(month)}`)));
}

fullTest(
  'after a month of archiving, a restore takes no longer than after a day, and idle followers send few requests',
  async t => {
    const run = new MonthsRun({ count: 1, days: 30, commitEveryMs: 4 * HOUR_MS });
    const { world } = run;
    await world.run(async () => {
      await run.writeUntil(DAY_MS);
      const afterDayMs = await run.restoreMs();
      await run.writeUntil(30 * DAY_MS);
      const afterMonthMs = await run.restoreMs();
      assert.ok(afterMonthMs <= 2 * afterDayMs, `${afterMonthMs} ms against ${afterDayMs} ms`);
      await world.sleep(2 * MINUTE_MS);
      let requests = 0;
      world.objects.onServed = ({ caller }) => void (caller !== world.leader!.name && requests++);
      await world.sleep(DAY_MS);
      t.diagnostic(`restores in ${afterDayMs} and ${afterMonthMs} ms; two followers send ${requests} requests a day`);
      assert.ok(requests <= DAY_MS / MINUTE_MS, `${requests} requests`);
    });
  },
);
