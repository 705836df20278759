/** Every state that the last release can leave. */

import { LAST_RELEASE } from '../../support/builds/earlier-versions.ts';
import { testAllStates } from './cases.ts';

testAllStates(LAST_RELEASE);
