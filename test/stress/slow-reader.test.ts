/** The long version of test/core/durability/slow-reader.test.ts. */

import { test } from 'node:test';
import { watchSlowReaders } from '../support/faults/slow-readers.ts';

test('memory stays bounded while clients stop reading for a minute', t =>
  watchSlowReaders(t, { seconds: 60, minRate: 0.5 }));
