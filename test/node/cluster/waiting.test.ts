/** A node that is waiting to become a member logs the reason. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Joiner } from '../../../src/node/membership/joiner.ts';
import { MembershipLookup } from '../../../src/node/membership/membership-lookup.ts';
import { silentLogger, type Logger } from '../../../src/base/host/types.ts';
import type { WireResponse } from '../../../src/protocol/wire/index.ts';
import { SimulatedServers } from '../../support/client/simulated-servers.ts';
import { sleep } from '../../../src/base/host/index.ts';

type ServerEntry = Extract<WireResponse, { kind: 'servers' }>['servers'][number];

const self = {
  ...{ id: 3n, address: 's3:9001', clusterId: undefined, formerMembership: undefined, mayRequestRole: true },
  hasManualRoles: false,
  beginJoining: async () => {},
  finishJoining: async () => {},
  history: { id: 2n, address: 's3:9001', cluster: undefined, recovery: undefined, hasData: false, isOnlyVoter: false },
  adoptRecovery: async () => {},
  exclude: async () => {},
  onAdmitted: (): Promise<void> => assert.fail(),
  bootstrap: (): Promise<void> => assert.fail(),
};

interface Warning {
  readonly message: string;
  readonly error?: string;
  readonly hint?: string;
}

/** Returns the warning that a node logs while it waits for these servers. */
async function warningOf(servers: SimulatedServers, isNew = true): Promise<Warning> {
  let waits: (warning: Warning) => void = () => {};
  const waiting = new Promise<Warning>(resolve => (waits = resolve));
  const logger: Logger = { ...silentLogger, warn: (fields, message) => waits({ ...fields, message }) };
  const node = { ...self, isNew };
  const joiner = new Joiner({ host: servers.clientHost, logger, servers: servers.addresses, node });
  const aborting = new AbortController();
  const joined = joiner.run(aborting.signal, () => {});
  joined.catch(() => {});
  const warning = await servers.run(waiting, 60_000);
  assert.equal(joiner.failureReason, warning.error);
  aborting.abort();
  await assert.rejects(servers.run(joined, 60_000));
  return warning;
}

test("a node that is waiting to join logs a warning that lists each server's response", async () => {
  const servers = await SimulatedServers.start(2);
  servers.elect('');
  const { error, hint } = await warningOf(servers);
  assert.equal(error, 'no leader found: s1:9001 reports no leader; s2:9001 reports no leader');
  assert.match(hint!, /majority/);
});

test('a node that is waiting to join warns that a new cluster needs a bootstrap', async () => {
  const servers = await SimulatedServers.start(2);
  servers.elect('');
  for (const server of servers.list) {
    server.react = ({ kind }) => (kind === 'cluster' ? { kind: 'servers', format: 1, servers: [] } : 'default');
  }
  const { error, hint } = await warningOf(servers);
  assert.equal(
    error,
    'no leader found: s1:9001 does not belong to a cluster yet; s2:9001 does not belong to a cluster yet',
  );
  assert.match(hint!, /then run dqlite-node bootstrap -s s1:9001$/);
});

test('a member that cannot reach its cluster is not reported as waiting for a bootstrap', async () => {
  const servers = await SimulatedServers.start(2);
  servers.elect('');
  const { message } = await warningOf(servers, false);
  assert.equal(message, 'this node does not reach the leader of its cluster');
});

test('a node whose membership change is rejected does not report the leader as unreachable', async () => {
  const servers = await SimulatedServers.start(2);
  const busy = 'a configuration change is already in progress';
  for (const server of servers.list) {
    server.react = ({ kind }) => (kind === 'add' ? { kind: 'failure', code: 5, message: busy } : 'default');
  }
  const { message, error } = await warningOf(servers, false);
  assert.deepEqual([message, error], ['this node waits to become a member of its cluster', busy]);
});

test('time spent waiting for a leader does not count toward the delay before a rejected membership change is logged', async () => {
  const servers = await SimulatedServers.start(2);
  const { clock } = servers.clientHost;
  const rejections: number[] = [];
  const failure = { kind: 'failure', code: 5, message: 'a configuration change is already in progress' } as const;
  for (const server of servers.list) {
    server.react = ({ kind }) => (kind === 'add' ? (rejections.push(clock.monotonicMs()), failure) : 'default');
  }
  servers.elect('');
  clock.setTimer(9000, () => servers.elect(servers.addresses[0]!));
  assert.equal((await warningOf(servers)).error, failure.message);
  assert.ok(rejections.at(-1)! - rejections[0]! > 9000, rejections.join());
});

test('a running member that was removed from its cluster logs that once', async () => {
  const servers = await SimulatedServers.start(2);
  const voter = (id: number): ServerEntry => ({ id: BigInt(id), address: `s${id}:9001`, role: 0 });
  const known = [voter(1), voter(2), voter(3)];
  for (const server of servers.list) {
    server.react = ({ kind }) => (kind === 'cluster' ? { kind: 'servers', format: 1, servers: known } : 'default');
  }
  const warnings: string[] = [];
  const logger: Logger = { ...silentLogger, warn: (_fields, message) => void warnings.push(message) };
  const host = servers.clientHost;
  const joiner = new Joiner({ host, logger, servers: servers.addresses, node: { ...self, isNew: false } });
  const asking = { ...self, clusterId: () => undefined, servers: () => servers.addresses, shouldAsk: () => true };
  const lookup = new MembershipLookup(host, logger, asking);
  const aborting = new AbortController();
  const pass = (ms: number): Promise<void> => servers.run(sleep(host.clock, ms, true), 2 * ms);
  await servers.run(
    joiner.run(aborting.signal, () => lookup.refresh()),
    60_000,
  );
  await pass(30_000);
  assert.deepEqual([warnings.length, lookup.isRemoved], [0, false]);
  known.pop();
  await pass(60_000);
  assert.deepEqual([warnings.length, lookup.isRemoved], [1, true]);
  assert.match(warnings[0]!, /was removed from its cluster: stop it permanently/);
  aborting.abort();
});
