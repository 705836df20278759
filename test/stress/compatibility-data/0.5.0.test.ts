/** Every state that version 0.5.0 can leave. */

import { releaseOf } from '../../support/builds/earlier-versions.ts';
import { testAllStates } from './cases.ts';

testAllStates(releaseOf('0.5.0'));
