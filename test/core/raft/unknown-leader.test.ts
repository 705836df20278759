/** A node that was offline while members were replaced rejoins a cluster that has no identity. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findServer, type MembershipChange, type ServerRole } from '../../../src/core/raft/index.ts';
import { Cluster, type SimulatedNode } from './cluster.ts';

const DEADLINE_MS = 20_000;
const SEEDS = 20;

interface Scene {
  readonly cluster: Cluster;
  readonly away: SimulatedNode;
  readonly heir: SimulatedNode;
}

/** While the third voter is offline, a fourth replaces the first. Most of the log precedes that change. */
function replaceMember(seed: number): Scene {
  const cluster = new Cluster({ seed, voters: 3, hasIdentity: false });
  const [first, , away] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode];
  /** Runs the cluster, and periodically sends the leader a request, until the condition holds. */
  const until = (what: string, condition: () => boolean, ask: (leader: SimulatedNode) => void = () => {}): void => {
    for (const endMs = cluster.nowMs + DEADLINE_MS; !cluster.run(100, condition);) {
      assert.ok(cluster.nowMs < endMs, `seed ${seed}: ${what}`);
      if (canWrite()) ask(cluster.leader!);
    }
  };
  const canWrite = (): boolean => cluster.leader?.process?.raft.canPropose === true;
  until('a leader', canWrite);
  cluster.crash(away);
  until('a leader of two', canWrite);
  for (let i = 0; i < 50; i++) {
    cluster.write(cluster.leader!);
    cluster.run(20);
  }
  const heir = cluster.addNode();
  cluster.start(heir);
  const change = (what: MembershipChange, role: ServerRole | undefined): void => {
    const isDone = (): boolean =>
      canWrite() && findServer(cluster.leader!.process!.raft.committedConfiguration, what.id)?.role === role;
    until(what.kind, isDone, leader => cluster.change(leader, what));
  };
  change({ kind: 'add', ...heir.peer }, 'spare');
  change({ kind: 'assign', id: heir.id, role: 'voter' }, 'voter');
  const leads = (): boolean => cluster.leader === heir && canWrite();
  until('the new member leads', leads, leader => cluster.transfer(leader, heir.id));
  change({ kind: 'remove', id: first.id }, undefined);
  cluster.crash(first);
  first.isGone = true;
  return { cluster, away, heir };
}

test('a lagging follower accepts a leader that is not yet in its configuration', () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { cluster, away, heir } = replaceMember(seed);
    cluster.start(away);
    const { commitIndex } = heir.process!.raft;
    const isBack = (): boolean => away.process!.raft.commitIndex >= commitIndex;
    assert.ok(cluster.run(DEADLINE_MS, isBack), `seed ${seed}: it stays away`);
  }
});

test('a lagging voter votes for a candidate that is not yet in its configuration', () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { cluster, away, heir } = replaceMember(seed);
    cluster.crash(cluster.nodes[1]!);
    cluster.crash(heir);
    cluster.start(heir);
    cluster.start(away);
    const leads = (): boolean => cluster.leader === heir && heir.process!.raft.canPropose;
    assert.ok(cluster.run(DEADLINE_MS, leads), `seed ${seed}: there is no leader`);
  }
});
