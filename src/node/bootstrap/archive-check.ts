/** Decides whether a node may bootstrap an empty cluster, given the clusters in its archive location (design rules, "Bootstrap"). */

import { argumentText } from '../../base/lib/command-text.ts';
import { setting } from '../../base/lib/setting-names.ts';
import { listClusterIds, listClusters, shortId } from '../../recovery/archive/index.ts';
import type { ArchivedCluster, ArchiveOptions } from '../../recovery/archive/index.ts';
import { waitAtMost, type Host, type ObjectStore } from '../../base/host/index.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { openNodeArchive } from '../archive-store.ts';
import type { NodeOptions } from '../options.ts';

/** An archive location is considered unreachable if the first list request takes longer than this. */
const REACHABILITY_TIMEOUT_MS = 10_000;

export interface ArchiveCheckContext {
  readonly host: Host;
  readonly options: NodeOptions;
  readonly archive: ArchiveOptions;
}

/**
 * Returns the cluster to restore, or undefined if an empty one may be bootstrapped. Otherwise rejects with DqliteError
 * CONFIGURATION, or IO if a retry may succeed. `addresses` contains this node's address and its join list.
 */
export async function checkArchive(
  context: ArchiveCheckContext,
  addresses: readonly string[],
): Promise<ArchivedCluster | undefined> {
  const objects = await openNodeArchive(context.host, context.archive, context.options);
  // Close the store, because a request that timed out would keep the process alive.
  return checkArchiveContents(context, objects, addresses).finally(() => objects.close?.());
}

async function checkArchiveContents(
  { host, archive }: ArchiveCheckContext,
  objects: ObjectStore,
  addresses: readonly string[],
): Promise<ArchivedCluster | undefined> {
  const all = await readClusters(host, objects).catch((error: unknown) => {
    throw new DqliteError(
      'IO',
      `cannot determine whether ${objects.name} has this cluster's data: ${messageOf(error)}`,
      {
        cause: error,
        hint:
          (error instanceof DqliteError && error.hint) ||
          'the cluster can be bootstrapped only when the archive is readable',
      },
    );
  });
  const isIgnored = ({ cluster }: ArchivedCluster): boolean =>
    archive.ignore?.some(id => cluster.startsWith(id)) === true;
  const clusters = all.filter(cluster => cluster.extent !== undefined && !isIgnored(cluster));
  return chooseCluster(clusters, addresses, objects.name, archive.autoRestore === true);
}

/** Only the first request has a timeout, because the others take longer with each cluster. */
async function readClusters({ clock }: Host, objects: ObjectStore): Promise<ArchivedCluster[]> {
  const ids = await waitAtMost(clock, REACHABILITY_TIMEOUT_MS, listClusterIds(objects));
  if (ids === undefined) throw new DqliteError('TIMEOUT', `no response within ${REACHABILITY_TIMEOUT_MS} ms`);
  return ids.length === 0 ? [] : listClusters(objects);
}

/** Implements the decision of `checkArchive`. `clusters` lists the clusters with data, most recently written first. */
export function chooseCluster(
  clusters: readonly ArchivedCluster[],
  addresses: readonly string[],
  location: string,
  autoRestore: boolean,
): ArchivedCluster | undefined {
  if (clusters.length === 0) return undefined;
  const localAddresses = new Set(addresses.map(address => address.toLowerCase()));
  const candidates = clusters.filter(
    cluster => cluster.addresses?.some(address => localAddresses.has(address.toLowerCase())) ?? true,
  );
  const [newest] = candidates;
  const rejection = (reason: string, likely: ArchivedCluster): DqliteError =>
    new DqliteError('CONFIGURATION', `cannot bootstrap an empty cluster, because ${location} ${reason}`, {
      hint: remedyHint(location, likely, clusters),
    });
  if (!autoRestore) {
    // Other addresses are no evidence of another deployment, because replacement machines have new ones.
    const likely = newest ?? clusters[0]!;
    throw rejection(`contains data from ${describeCluster(likely)}`, likely);
  }
  if (newest === undefined) {
    throw rejection(
      `has data only for clusters with other addresses: ${clusters.map(describeCluster).join('; ')}`,
      clusters[0]!,
    );
  }
  // Check whether another cluster was restored from `newest`. It can be missed after an address change or with clock skew.
  const successor = clusters.find(
    cluster =>
      cluster.origin?.kind === 'restored' &&
      cluster.origin.cluster === newest.cluster &&
      (candidates.includes(cluster) ||
        cluster.beganMs! > newest.extent!.toMs ||
        (cluster.originEnd !== undefined && !mayHaveRunAfterRestore(newest, cluster))),
  );
  const replaced = supersededAncestors(newest, clusters);
  const unrelated = candidates.find(cluster => cluster !== newest && !replaced.has(cluster));
  const rival = successor ?? unrelated;
  if (rival === undefined) return newest;
  throw rejection(
    `has two clusters that could be restored: ${describeCluster(newest)}; ${describeCluster(rival)}. ` +
      `To choose one, put the ID of the other in ${setting('archive-ignore')}`,
    newest,
  );
}

/** Returns the clusters that `cluster` descends from by restores. Stops at one that may have kept running after its restore. */
function supersededAncestors(cluster: ArchivedCluster, clusters: readonly ArchivedCluster[]): Set<ArchivedCluster> {
  const replaced = new Set<ArchivedCluster>();
  for (let copy = cluster; copy.origin?.kind === 'restored';) {
    const id = copy.origin.cluster;
    const origin = clusters.find(other => other.cluster === id);
    if (origin === undefined || replaced.has(origin) || mayHaveRunAfterRestore(origin, copy)) break;
    replaced.add(origin);
    copy = origin;
  }
  return replaced;
}

/**
 * Returns whether the first cluster may have kept running after the second was restored from it. It compares log indexes, because
 * times would come from two clocks. Without `originEnd`, any entry past the restore point counts as a possible later write.
 */
function mayHaveRunAfterRestore(
  { extent, copies }: ArchivedCluster,
  { cluster, origin, originEnd }: ArchivedCluster,
): boolean {
  if (copies?.includes(cluster) === true) return true;
  return originEnd === undefined
    ? origin?.kind === 'restored' && extent!.last > origin.entry
    : extent!.last !== originEnd;
}

function describeCluster(cluster: ArchivedCluster): string {
  const time = new Date(cluster.extent!.toMs).toISOString();
  return `cluster ${shortId(cluster.cluster)} (members ${cluster.addresses?.join(', ') ?? 'unknown'}, last written ${time})`;
}

function remedyHint(location: string, likely: ArchivedCluster, obstacles: readonly ArchivedCluster[]): string {
  const command = `"dqlite-node restore --from ${argumentText(location)} --cluster ${shortId(likely.cluster)} --dir DIRECTORY --address ADDRESS"`;
  return (
    `to restore the data, run ${command} on one stopped node, with --secret-file if the cluster has a secret. To start empty, use another archive ` +
    `location, or add ${setting('archive-ignore', obstacles.map(({ cluster }) => shortId(cluster)).join())}`
  );
}
