import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LocalReplica, type EmbeddedNode } from '../../src/client/pool/local-replica.ts';
import { resolveSettings } from '../../src/client/options.ts';
import type { LeaderFinder } from '../../src/client/transport/leader.ts';
import { formatToken } from '../../src/protocol/read-token.ts';
import { Scheduler, simulatedHost } from '../../src/base/simulation/index.ts';

test("a local read with a read token goes to the leader if the node's thread is blocked", async () => {
  const scheduler = new Scheduler();
  const host = simulatedHost({ seed: 1, scheduler });
  const address = 'n1.example:9001';
  let isBlocked = false;
  const node: EmbeddedNode = {
    id: 1n,
    address,
    maxStalenessMs: 60_000,
    replica: {
      reach: () => (isBlocked ? new Promise(() => {}) : Promise.resolve({ clusterId: undefined, index: 5 })),
      addLocalReader: () => () => {},
    },
  };
  const leader = {
    callWithTimeout: (_clock: unknown, _timeoutMs: number, { kind }: { readonly kind: string }) =>
      Promise.resolve(kind === 'client' ? { kind: 'welcome', features: 1 } : { kind, index: isBlocked ? 6 : 5 }),
    close: () => {},
  };
  const finder = { connect: () => Promise.resolve(leader) } as unknown as LeaderFinder;
  const settings = resolveSettings({ servers: [address], database: 'app.db' });
  const replica = new LocalReplica(settings, node, host, finder);
  await scheduler.run(new Promise<void>(resolve => host.clock.setTimer(10, resolve)), 1000);
  assert.equal(replica.isFresh, true);

  isBlocked = true;
  assert.equal(await scheduler.run(replica.waitForToken(formatToken(undefined, 6), undefined), 5000), false);
  replica.close();
});
