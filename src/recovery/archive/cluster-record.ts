/**
 * The cluster record in an archive: the members, when archiving began, and where the data came from. It is not
 * encrypted, so a node without the secret can still identify the cluster that an archive belongs to.
 */

import type { ObjectStore } from '../../base/host/types.ts';
import type { RestoredFrom } from './archived-node.ts';
import { VersionedRecord } from './records.ts';

export type Origin = { readonly kind: 'bootstrapped' } | ({ readonly kind: 'restored' } & RestoredFrom);

export interface ClusterRecord {
  /** The addresses of all members, sorted. */
  readonly addresses: readonly string[];
  /** When archiving began. Retention does not change this time. */
  readonly beganMs: number;
  /** Undefined if the origin is unknown because archiving was enabled after the cluster was created. */
  readonly origin?: Origin | undefined;
  /** The last entry in the origin's archive when this cluster began to archive. */
  readonly originEnd?: number | undefined;
  /** The IDs of the clusters that were restored from this cluster while it was still running. */
  readonly copies?: readonly string[] | undefined;
}

const clusterRecords = (objects: ObjectStore, cluster: string): VersionedRecord<ClusterRecord> =>
  new VersionedRecord(objects, `${cluster}/about/`, validateClusterRecord);

/** Returns the newest readable record, or undefined if there is none, as in archives written by version 0.3.0. */
export function readClusterRecord(objects: ObjectStore, cluster: string): Promise<ClusterRecord | undefined> {
  return clusterRecords(objects, cluster).read();
}

/** Updates the record with `next` and writes it if it changed. */
export async function updateClusterRecord(
  objects: ObjectStore,
  cluster: string,
  next: (record: ClusterRecord | undefined) => Promise<ClusterRecord>,
): Promise<void> {
  await clusterRecords(objects, cluster).update(next);
}

function validateClusterRecord({
  addresses,
  beganMs,
  origin,
  originEnd,
  copies,
}: ClusterRecord): ClusterRecord | undefined {
  if (!addresses.every(address => typeof address === 'string') || !Number.isSafeInteger(beganMs)) return undefined;
  const isRestored =
    origin?.kind === 'restored' && typeof origin.cluster === 'string' && Number.isSafeInteger(origin.entry);
  return {
    ...{ addresses, beganMs, origin: isRestored || origin?.kind === 'bootstrapped' ? origin : undefined },
    ...(Number.isSafeInteger(originEnd) && { originEnd }),
    ...(Array.isArray(copies) && { copies }),
  };
}
