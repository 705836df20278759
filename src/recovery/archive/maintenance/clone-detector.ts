/**
 * Detects clusters that were restored from this cluster and archive to the same location. In the archive, a test copy of an idle
 * cluster looks exactly like the replacement of a lost cluster. The original cluster knows that it is still running, so it lists
 * its copies in its cluster record. Automatic restore then refuses to choose (design rules, "Bootstrap").
 */

import { messageOf } from '../../../base/lib/errors.ts';
import type { Finding } from '../../../base/lib/finding.ts';
import { setting } from '../../../base/lib/setting-names.ts';
import { MINUTE_MS, type ArchiverOptions } from '../archived-node.ts';
import { readClusterRecord, updateClusterRecord } from '../cluster-record.ts';
import { listClusterIds } from '../read/clusters.ts';

const INTERVAL_MS = 5 * MINUTE_MS;
/** A cluster record may gain its `origin` later. After this many reads without one, the origin is treated as unknown. */
const MAX_ORIGIN_READS = 3;

export class CloneDetector {
  readonly #options: ArchiverOptions;
  readonly #cluster: string;
  /** The other clusters in the location. An origin never changes, so a check usually takes a single request. */
  #otherClusters = new Map<string, { readonly isCopy: boolean; readonly readsLeft: number }>();
  #nextCheckMs = 0;
  #running: Promise<void> | undefined = undefined;

  constructor(options: ArchiverOptions, cluster: string) {
    this.#options = options;
    this.#cluster = cluster;
  }

  get findings(): Finding[] {
    return this.#copies.map(copy => ({
      kind: 'archive-copy',
      severity: 'warning',
      message:
        `cluster ${copy.slice(0, 8)} is a copy of this cluster and archives to the same location, so an automatic restore may refuse to choose: ` +
        `if it has replaced this cluster, stop this one. If it is a test, give it another location in ${setting('archive')}, and delete ${this.#options.objects.name}/${copy}`,
    }));
  }

  /** Starts a check if one is due. Returns the monotonic time at which to call it again. */
  tick(): number {
    const nowMs = this.#options.clock.monotonicMs();
    if (nowMs >= this.#nextCheckMs) {
      this.#nextCheckMs = nowMs + INTERVAL_MS;
      void this.check();
    }
    return this.#nextCheckMs;
  }

  /** Looks for copies now. Never rejects, because the writer and maintenance already report archive outages. */
  check(): Promise<void> {
    return (this.#running ??= this.#check()
      .catch((error: unknown) => this.#options.logger.debug({ error: messageOf(error) }, 'could not look for copies'))
      .finally(() => (this.#running = undefined)));
  }

  get #copies(): string[] {
    return [...this.#otherClusters].filter(([, { isCopy }]) => isCopy).map(([id]) => id);
  }

  async #check(): Promise<void> {
    const { objects } = this.#options;
    const ids = (await listClusterIds(objects)).filter(id => id !== this.#cluster);
    this.#otherClusters = new Map(
      ids.map(id => [id, this.#otherClusters.get(id) ?? { isCopy: false, readsLeft: MAX_ORIGIN_READS }]),
    );
    for (const [id, { readsLeft }] of this.#otherClusters) {
      if (readsLeft === 0) continue;
      const origin = (await readClusterRecord(objects, id))?.origin;
      const isCopy = origin?.kind === 'restored' && origin.cluster === this.#cluster;
      this.#otherClusters.set(id, { isCopy, readsLeft: origin === undefined ? readsLeft - 1 : 0 });
    }
    const copies = this.#copies;
    if (copies.length === 0) return;
    await updateClusterRecord(objects, this.#cluster, async record => {
      if (record === undefined) throw new Error('the cluster record has not been written yet');
      return { ...record, copies };
    });
  }
}
