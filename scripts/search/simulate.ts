/**
 * `simulate.js KIND FIRST_SEED MAX_SEEDS MILLISECONDS` runs consecutive seeds of a simulation, and reports each as a test
 * whose name is the seed.
 */

import { inspect } from 'node:util';
import { SIMULATIONS, warmUpLazyImports } from '../../test/simulation/kinds.ts';
import { formatEvent, type TestEvent } from '../test/events.ts';

/** Waits for the write, so that the search knows the seed even if this process then hangs or crashes. */
function report(event: TestEvent): Promise<unknown> {
  return new Promise(resolve => process.stdout.write(formatEvent(event), resolve));
}

const { run, steps } = SIMULATIONS[process.argv[2]!]!;
const [firstSeed, maxSeeds, durationMs] = process.argv.slice(3).map(Number) as [number, number, number];

await warmUpLazyImports();
for (let seed = firstSeed; seed < firstSeed + maxSeeds; seed++) {
  const name = String(seed);
  await report({ type: 'start', name });
  const { failure } = await run({ seed, steps });
  await report(failure === undefined ? { type: 'pass', name } : { type: 'fail', name, detail: inspect(failure) });
  await report({ type: 'end', name });
  // A failed run may leave state behind, which would make a later failure irreproducible.
  if (failure !== undefined || performance.now() >= durationMs) break;
}
await report({ type: 'done', name: '' });
process.exit();
