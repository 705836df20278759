import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { IO_COUNTER_SLOT } from '../../sqlite/index.ts';
import { reportStatementOffset, newProgressCounters, decodeWriteProgress } from './write-meter.ts';

test('progress is estimated for both passes of a VACUUM, but not for other statements', () => {
  const sql = encodeUtf8('VACUUM; CREATE UNIQUE INDEX i ON t (a)');
  const meter = newProgressCounters(0);
  const fractionAt = (readKib: number, writtenKib: number): number | undefined => {
    meter[IO_COUNTER_SLOT.read] = readKib;
    meter[IO_COUNTER_SLOT.written] = writtenKib;
    return decodeWriteProgress(meter, sql, 100).fraction;
  };
  // The second pass reads the pages again before it overwrites them.
  assert.deepEqual(
    [fractionAt(0, 0), fractionAt(200, 0), fractionAt(600, 200), fractionAt(900, 500)],
    [0, 0.25, 0.75, 1],
  );
  reportStatementOffset(meter, 'VACUUM;'.length);
  const { statement, fraction } = decodeWriteProgress(meter, sql, 100);
  assert.deepEqual([statement, fraction], ['CREATE INDEX', undefined]);
});
