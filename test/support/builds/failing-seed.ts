/** Searches for a seed on which a simulation detects an injected bug. */

import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { promisify } from 'node:util';
import { SIMULATION_FLAGS } from '../../../scripts/test/v8-flags.ts';
import { patchedBuild, type Patch } from './patched-build.ts';

export interface SeedSearch {
  /** The directory in `test/simulation`, and the function that its `simulation.ts` exports. */
  readonly simulation: readonly [directory: string, name: string];
  /** The simulation's options, apart from the seed. */
  readonly options?: object;
  readonly firstSeed: number;
  readonly seeds: number;
  /** The search continues after a failure that does not match. */
  readonly matching?: RegExp;
}

/** Returns `seed N: violation` for the first seed that fails in the patched build, or an empty string. */
export async function findFailingSeed(t: TestContext, patches: readonly Patch[], search: SeedSearch): Promise<string> {
  const { options = {}, firstSeed, seeds, matching = /^/ } = search;
  const [directory, name] = search.simulation;
  const script = `
    import { ${name} } from './dist/test/simulation/${directory}/simulation.js';
    for (let seed = ${firstSeed}; seed < ${firstSeed + seeds}; seed++) {
      const { failure } = await ${name}({ ...${JSON.stringify(options)}, seed });
      if (failure === undefined || !${String(matching)}.test(failure.message)) continue;
      console.log('seed ' + seed + ': ' + failure.message);
      break;
    }`;
  const root = patchedBuild(t, patches);
  writeFileSync(path.join(root, 'search.js'), script);
  const { stdout } = await promisify(execFile)(process.execPath, [...SIMULATION_FLAGS, 'search.js'], { cwd: root });
  t.diagnostic(stdout.trim());
  return stdout;
}
