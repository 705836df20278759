/**
 * Clusters whose voters lose their disks, or get an older copy of them, one after the other.
 *
 * A voter with an empty disk answers nothing until it was removed and added again, as `serve --join` does it. A copy is
 * given back only while all voters have everything. Otherwise another voter may need the very entry that the copy lacks,
 * and no rule can help.
 */

import { findServer, voters, type RequestId } from '../../../src/core/raft/index.ts';
import { recover, resultOf, type ChaosOptions, type ChaosResult } from './chaos.ts';
import { Cluster, ELECTION_TIMEOUT_MS, type SimulatedNode } from './cluster.ts';
import type { Disk } from './disk.ts';

/** A change with no response after this time was lost with its leader. */
const ANSWER_MS = 1000;

export interface LostDisksResult extends ChaosResult {
  readonly wiped: number;
  readonly restored: number;
}

export function losingDisks({ seed, durationMs = 8000, mutation, hasIdentity }: ChaosOptions): LostDisksResult {
  const cluster = new Cluster({ seed, voters: seed % 3 === 0 ? 5 : 3, mutation, hasIdentity });
  const { random } = cluster;
  let victim: Victim | undefined;
  const copies = new Map<SimulatedNode, Disk>();
  let wiped = 0;
  let restored = 0;
  const endMs = cluster.nowMs + durationMs;
  while (cluster.nowMs < endMs || victim !== undefined) {
    cluster.run(5 + random.below(30));
    const node = random.pick(cluster.nodes);
    if (cluster.nowMs < endMs) disturb(cluster, node);
    else if (cluster.nowMs > 10 * endMs) throw new Error(`seed ${seed}: node ${victim!.node.id} does not come back`);
    else cluster.heal();
    for (const leader of cluster.leaders) {
      cluster.write(leader);
      cluster.read(leader);
    }
    if (victim !== undefined) {
      if (victim.comesBack()) victim = undefined;
    } else if (random.chance(0.02) && hasOnlyVoters(cluster)) {
      cluster.wipe(node);
      cluster.start(node);
      victim = new Victim(cluster, node);
      wiped++;
    } else if (random.chance(0.05)) {
      copies.set(node, node.disk.copy());
    } else if (random.chance(0.02) && copies.has(node) && settles(cluster)) {
      cluster.crash(node);
      node.disk = copies.get(node)!;
      copies.delete(node);
      cluster.start(node);
      victim = new Victim(cluster, node);
      restored++;
    }
  }
  cluster.heal();
  recover(cluster, seed);
  return { ...resultOf(cluster), wiped, restored };
}

function disturb(cluster: Cluster, node: SimulatedNode): void {
  const dice = cluster.random.below(200);
  if (dice < 3) cluster.crash(node);
  else if (dice < 20) {
    for (const other of cluster.nodes) if (other.process === undefined) cluster.start(other);
  } else if (dice < 24) cluster.isolate(node);
  else if (dice < 26) cluster.partition();
  else if (dice < 40) cluster.heal();
  else if (dice < 46) cluster.snapshot(node);
}

/** Also requires that the leader has no change in progress. */
function hasOnlyVoters({ leader, nodes }: Cluster): boolean {
  const raft = leader?.process?.raft;
  if (raft === undefined || raft.configuration !== raft.committedConfiguration) return false;
  return voters(raft.configuration).length === nodes.length;
}

/** Waits a limited time for the cluster to settle. */
function settles(cluster: Cluster): boolean {
  cluster.heal();
  return cluster.run(20 * ELECTION_TIMEOUT_MS, () => isSettled(cluster));
}

/** Every node runs in the same term and has every entry. */
function isSettled(cluster: Cluster): boolean {
  const leader = cluster.leader?.process?.raft;
  if (leader === undefined || !hasOnlyVoters(cluster)) return false;
  return cluster.nodes.every(({ process }) => {
    const raft = process?.raft;
    return raft?.term === leader.term && raft.storedIndex === leader.log.lastIndex;
  });
}

/** A node that must become a voter again. */
class Victim {
  readonly node: SimulatedNode;
  readonly #cluster: Cluster;
  #adding: { readonly request: RequestId; readonly untilMs: number } | undefined = undefined;

  constructor(cluster: Cluster, node: SimulatedNode) {
    this.#cluster = cluster;
    this.node = node;
  }

  /** Requests the next change. Returns whether the node is a voter again. */
  comesBack(): boolean {
    const { node } = this;
    const cluster = this.#cluster;
    const { leader, finished, nowMs } = cluster;
    if (leader === node) return true;
    if (leader === undefined || cluster.random.chance(0.8)) return false;
    const server = findServer(leader.process!.raft.committedConfiguration, node.id);
    const adding = this.#adding;
    if (adding !== undefined) {
      const answer = finished.find(({ request }) => request === adding.request);
      if (answer === undefined && nowMs < adding.untilMs) return false;
      this.#adding = undefined;
      if (answer !== undefined && answer.error === undefined) node.isNew = false;
    } else if (node.isNew) {
      if (server !== undefined) cluster.change(leader, { kind: 'remove', id: node.id });
      else
        this.#adding = { request: cluster.change(leader, { kind: 'add', ...node.peer }), untilMs: nowMs + ANSWER_MS };
    } else if (server?.role === 'voter') {
      const [raft, { term, commitIndex }] = [node.process?.raft, leader.process!.raft];
      // A copy can have a long log of entries that were never committed.
      return hasOnlyVoters(cluster) && raft?.log.lastTerm === term && raft.storedIndex >= commitIndex;
    } else if (server !== undefined) {
      cluster.setRole(leader, node.id, 'voter');
    }
    return false;
  }
}
