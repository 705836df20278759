/** Invariants 1 and 5: after kill -9 at any moment a node reopens, quickly, with every acknowledged write. */

import { test } from 'node:test';
import { testKills } from '../../support/faults/kill-report.ts';

test('5 kills under 16 concurrent writers lose no acknowledged write and leave no partial transaction', t =>
  testKills(t, 5));
