/** Runs every kind of archive maintenance for three days, and prints the outcome. Tests run it in builds with planted bugs. */

import { HOUR_MS, MINUTE_MS } from '../../src/recovery/archive/archived-node.ts';
import { ArchiveWorld, type Checkpoint } from './archive-world.ts';

const allowsViolations = process.argv.includes('--allow-violations');
const world = new ArchiveWorld({ seed: 1, nodes: 1, days: 1, oddities: 0, hasInlineThreads: true, allowsViolations });
const node = world.leader!;
const checkpoints: Checkpoint[] = [];
const problems = new Set<string>();

await world.run(async () => {
  // The archive begins with a gap.
  world.commit();
  node.takeSnapshot(world.lastIndex + 1);
  for (let round = 0; round < 12; round++) {
    for (const pauseMs of [6 * HOUR_MS, MINUTE_MS, 1000, 1000]) {
      await world.sleep(pauseMs);
      world.commit();
      checkpoints.push(world.checkpoint());
    }
    await world.sleep(2000);
    for (const { kind, severity, message } of node.archiver!.findings) problems.add(`${severity} ${kind}: ${message}`);
    await world.assertRestores(checkpoints.find(({ timeMs }) => timeMs >= world.promisedFromMs)!);
    await world.assertRestores(world.checkpoint(), undefined);
  }
});
console.log([...problems].join('\n'));
