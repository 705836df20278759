/** Observes the reads on an engine's runners. */

import type { TestContext } from 'node:test';
import type { Engine } from '../../../src/core/engine/index.ts';
import type { LongReadExecutor } from '../../../src/core/engine/runners/runner-read.ts';

/** Returns a live set of the reads that hold their version. A read releases it only when its runner has stopped. */
export function trackRunnerReads(t: TestContext, engine: Engine): ReadonlySet<unknown> {
  const runners = engine.readRunners!;
  const start = runners.start.bind(runners);
  const reads = new Set<unknown>();
  const startTracked: LongReadExecutor['start'] = (job, version, meter) => {
    const release = version.release.bind(version);
    reads.add(version);
    version.release = () => {
      reads.delete(version);
      release();
    };
    return start(job, version, meter);
  };
  t.mock.method(runners, 'start', startTracked);
  return reads;
}
