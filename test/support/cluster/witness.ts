/** Waits for what `status` reports about a cluster with a witness. */

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { clusterStatus, type ClusterStatus, type WitnessStatus } from '../../../src/client/cluster/index.ts';
import { nodejsHost } from '../../../src/base/host/index.ts';
import { DEADLINE_MS } from '../wait.ts';

const POLL_MS = 100;

export async function statusShowing(
  servers: readonly string[],
  what: string,
  isShown: (status: ClusterStatus) => boolean,
  deadlineMs: number = DEADLINE_MS,
): Promise<ClusterStatus> {
  for (const endMs = performance.now() + deadlineMs; ; await sleep(POLL_MS)) {
    const status = await clusterStatus(nodejsHost(), servers);
    if (isShown(status)) return status;
    assert.ok(performance.now() < endMs, `status does not show ${what}: ${status.problems.join('; ')}`);
  }
}

/** A cluster with two copies and a failover must also be healthy. */
export function witnessIs(servers: readonly string[], state: WitnessStatus['state']): Promise<ClusterStatus> {
  const isSafe = state === 'protected' || state === 'majority';
  return statusShowing(servers, state, ({ witness, isHealthy }) => witness?.state === state && isHealthy === isSafe);
}
