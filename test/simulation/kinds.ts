/** The kinds of simulation. `npm run sim` and `npm run search` run all that are listed here. */

import { DEFAULT_HAPPENINGS, simulateCluster } from './cluster-simulation.ts';
import { ClusterWorld } from './cluster-world.ts';
import { DEFAULT_FAULTS, simulateCoordination, simulateLive, simulateOptimistic } from './coordination/simulation.ts';
import { DEFAULT_DISK_WORKLOADS, simulateDisks } from './disks/simulation.ts';
import { DEFAULT_EVIDENCE_FAULTS, simulateEvidence } from './evidence/simulation.ts';
import { DEFAULT_GRANT_FAULTS, simulateGrants } from './grants/simulation.ts';
import { DEFAULT_ACCIDENTS, simulateHealth } from './health/simulation.ts';
import { DEFAULT_LIVENESS_ROUNDS, simulateLiveness } from './liveness/simulation.ts';
import { simulatePrefetching } from './prefetching.ts';
import { DEFAULT_LOSSES, simulateRecovery } from './recovery-simulation.ts';
import { DEFAULT_STEPS, simulate } from './simulation.ts';
import { DEFAULT_SUPERVISION_FAULTS, simulateSupervision } from './supervision/simulation.ts';
import { DEFAULT_TENANT_STEPS, simulateTenants } from './tenants/simulation.ts';
import { DEFAULT_WITNESS_FAULTS, simulateWitness } from './witness/simulation.ts';

interface RunResult {
  readonly failure: Error | undefined;
  readonly hash: string;
  readonly counts: Readonly<Record<string, number>>;
}

export interface SimulationKind {
  readonly run: (options: { readonly seed: number; readonly steps: number }) => Promise<RunResult>;
  /** The default length of a run. */
  readonly steps: number;
  /** What a step is, in the plural. */
  readonly description: string;
}

export const SIMULATIONS: Readonly<Record<string, SimulationKind>> = {
  node: { run: simulate, steps: DEFAULT_STEPS, description: 'starts of a single node' },
  cluster: { run: simulateCluster, steps: DEFAULT_HAPPENINGS, description: 'faults of a cluster' },
  coordination: { run: simulateCoordination, steps: DEFAULT_FAULTS, description: 'faults amid once() and locks' },
  disks: { run: simulateDisks, steps: DEFAULT_DISK_WORKLOADS, description: 'workloads that fill unequal disks' },
  evidence: { run: simulateEvidence, steps: DEFAULT_EVIDENCE_FAULTS, description: 'faults amid reads with evidence' },
  grants: { run: simulateGrants, steps: DEFAULT_GRANT_FAULTS, description: 'faults amid embedded clients' },
  health: { run: simulateHealth, steps: DEFAULT_ACCIDENTS, description: "operators' accidents" },
  live: { run: simulateLive, steps: DEFAULT_FAULTS, description: 'faults amid notifications and live queries' },
  liveness: { run: simulateLiveness, steps: DEFAULT_LIVENESS_ROUNDS, description: 'rounds of lasting faults' },
  optimistic: {
    run: simulateOptimistic,
    steps: DEFAULT_FAULTS,
    description: 'faults amid optimistic and ordinary writers',
  },
  prefetch: { run: simulatePrefetching, steps: DEFAULT_HAPPENINGS, description: 'faults amid background fetches' },
  recovery: { run: simulateRecovery, steps: DEFAULT_LOSSES, description: 'losses of all disks' },
  supervision: {
    run: simulateSupervision,
    steps: DEFAULT_SUPERVISION_FAULTS,
    description: 'faults under dqlite-node run',
  },
  tenants: { run: simulateTenants, steps: DEFAULT_TENANT_STEPS, description: "steps of each tenant's life" },
  witness: { run: simulateWitness, steps: DEFAULT_WITNESS_FAULTS, description: 'faults of two voters and a witness' },
};

/**
 * Must precede the first run. A lazy import takes more microtasks on its first use, so a seed would otherwise have another schedule
 * when it is reproduced alone than it had in a batch.
 */
export async function warmUpLazyImports(): Promise<void> {
  const storage = { snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20 };
  const world = new ClusterWorld(
    { seed: 1, nodes: 1, ...storage, fileLatencyMs: () => 1, latencyMs: () => 1 },
    () => {},
  );
  const connect = async (): Promise<void> => {
    await world.found();
    const member = world.members[0]!;
    const client = await member.node!.connect('warm-up');
    await client.close();
    await member.close();
  };
  await world.scheduler.run(connect());
}
