/**
 * The cluster simulation with an embedded client in each process (`npm run sim -- --kind grants`). Their transactions run in
 * the application's thread, on the shared page table (`../embedded-worker.ts`). All faults and checks are those of
 * `../cluster-simulation.ts`, so a holder's node is also paused, killed, restarted and sent snapshots. In addition, an
 * operator cancels holders, and leaders are suspended until they are deposed.
 *
 * The idle timeout and SQLite's cache are larger than in that simulation, because the leader would decline otherwise.
 * To leave the lock to the embedded clients, one other worker runs, and the synchronous driver only in every fourth seed.
 *
 * `npm run stress -- mutants-grants` injects bugs that this simulation must find.
 */

import { simulateCluster } from '../cluster-simulation.ts';
import type { SimulationOptions, SimulationReport } from '../simulation.ts';

export const DEFAULT_GRANT_FAULTS = 10;

export function simulateGrants(options: SimulationOptions): Promise<SimulationReport> {
  return simulateCluster({ steps: DEFAULT_GRANT_FAULTS, ...options, embedsClients: true });
}
