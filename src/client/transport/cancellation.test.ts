import assert from 'node:assert/strict';
import { test } from 'node:test';
import { realClock } from '../../base/host/index.ts';
import { Cancellation } from './cancellation.ts';

test('a timeout that no timer can hold does not expire before a short one', async () => {
  const long = [Infinity, 2 ** 31].map(ms => Cancellation.of(realClock, undefined, ms)!);
  const short = Cancellation.of(realClock, undefined, 5)!;
  await new Promise(resolve => (short.handler = resolve));
  assert.deepEqual(
    long.map(({ error }) => error),
    [undefined, undefined],
  );
});
