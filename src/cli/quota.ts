/** `dqlite-node cluster quota` and `cluster quotas`. */

import { formatBytes } from '../base/lib/bytes-text.ts';
import type { Cluster } from '../client/index.ts';
import type { TextTable } from './shell/cluster-admin.ts';
import { parseSize } from './units.ts';
import { UsageError } from './usage.ts';

/** Sets a quota, or removes it if `size` is `off`. Throws UsageError. */
export async function runQuota(cluster: Cluster, pattern: string, size: string): Promise<void> {
  if (size !== 'off') return cluster.setQuota(pattern, parseSize('the quota', size));
  // Succeeding silently would suggest that a database is now exempt from a wider pattern.
  if ((await cluster.quotas()).every(quota => quota.pattern !== pattern)) {
    throw new UsageError(`no quota has the pattern ${JSON.stringify(pattern)}: "cluster quotas" lists the patterns`);
  }
  return cluster.removeQuota(pattern);
}

export async function quotasTable(cluster: Cluster, isRounded: boolean): Promise<TextTable> {
  const quotas = await cluster.quotas();
  return {
    columns: ['pattern', isRounded ? 'size' : 'bytes'],
    rows: quotas.map(({ pattern, bytes }) => [pattern, isRounded ? formatBytes(bytes) : BigInt(bytes)]),
  };
}
