/** fast-check, seeded like all other randomized tests. By itself, it would draw a new seed for each run. */

import * as fc from 'fast-check';
import { FIRST_SEED } from './seeds.ts';

fc.configureGlobal({ seed: FIRST_SEED });

export { fc };
