/** `dqlite-node cluster witness`: shows, sets, moves or turns off the witness. */

import type { Cluster } from '../client/index.ts';
import type { ClientHost } from '../client/internal.ts';
import { clusterStatus, type ClusterStatus } from '../client/cluster/index.ts';
import { sleep } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { toJson } from '../base/lib/json.ts';
import { witnessLocationError } from '../base/lib/witness-location.ts';
import { witnessText } from './status-text.ts';
import { UsageError } from './usage.ts';

/** How long to wait for the witness to take effect. An up-to-date standby becomes a voter within this time. */
const PROMOTION_TIMEOUT_MS = 15_000;
const POLL_MS = 200;

interface ClusterTarget {
  readonly cluster: Cluster;
  readonly host: ClientHost;
  readonly servers: readonly string[];
}

/** Runs the command. `argument` is a location, `off`, or undefined to only show the witness. */
export async function runWitness(argument: string | undefined, target: ClusterTarget, isJson: boolean): Promise<void> {
  if (argument !== undefined) {
    const error = argument === 'off' ? undefined : witnessLocationError(argument);
    if (error !== undefined) throw new UsageError(error);
    await target.cluster.setWitness(argument === 'off' ? undefined : argument);
  }
  const { witness, members, problems } = await (argument === undefined
    ? clusterStatus(target.host, target.servers)
    : statusAfterPromotion(target));
  if (members.length === 0) throw new DqliteError('CONNECTION', problems.join('; '));
  if (isJson) return console.log(toJson(witness ?? null));
  console.log(witness === undefined ? 'the cluster has no witness' : witnessText(witness));
  if (witness?.reason !== undefined) console.log(witness.reason);
  if (witness?.state === 'waiting') console.log(problems.join('\n'));
}

/** Returns the status after the promotion that a new witness triggers, so that the command shows the final state. */
async function statusAfterPromotion({ host, servers }: ClusterTarget): Promise<ClusterStatus> {
  const { clock } = host;
  for (const endMs = clock.monotonicMs() + PROMOTION_TIMEOUT_MS; ; await sleep(clock, POLL_MS, true)) {
    const current = await clusterStatus(host, servers);
    const { witness, members } = current;
    const isChanging = witness !== undefined && witness.state !== 'protected' && witness.state !== 'majority';
    const hasPair = members.filter(({ hasAnswered }) => hasAnswered).length > 1;
    if (!isChanging || !hasPair || clock.monotonicMs() > endMs) return current;
  }
}
