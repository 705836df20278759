import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodejsHost } from '../../../base/host/index.ts';
import { Mirror } from './mirror.ts';

test('a mirror that has received no data yet blocks calls and is reported as behind', async () => {
  const { clock } = nodejsHost();
  const unused = (): never => assert.fail('the entry is known');
  const copy = new Mirror({ clock, maxBytes: 4096, follow: unused, client: unused }, () => {});
  // The mirror's timers do not keep the process alive.
  const alive = clock.setTimer(5000, () => {}, true);
  const startMs = clock.monotonicMs();
  await copy.freshness.catchUp(startMs + 50, 7);
  alive.cancel();
  assert.ok(copy.freshness.isBehind);
  assert.ok(clock.monotonicMs() - startMs >= 49);
});
