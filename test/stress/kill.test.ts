/** The long version of test/core/durability/kill.test.ts. */

import { test } from 'node:test';
import { testKills } from '../support/faults/kill-report.ts';

test('50 kills under 16 concurrent writers lose no acknowledged write', t => testKills(t, 50));
