/** Checks that the archived log of a cluster skips no entry unless a node has reported a gap. It sees only requests and logs. */

import type { ObjectStore } from '../../src/base/host/index.ts';
import type { ObjectRequest } from '../../src/base/simulation/objects.ts';
import { readClusterRecord } from '../../src/recovery/archive/cluster-record.ts';
import { parseChunkName } from '../../src/recovery/archive/format/names.ts';
import type { LogGap } from '../../src/recovery/archive/read/chain.ts';
import { Violation } from './history.ts';

export const GAP_MESSAGE = 'log entries were compacted before they were archived';

export class ArchiveCoverage {
  /** The entries in the chunks of each cluster. */
  readonly #written = new Map<string, LogGap[]>();
  #gaps: LogGap[] = [];

  onServed({ kind, names }: ObjectRequest): void {
    const [cluster = '', directory, name = ''] = names[0]!.split('/');
    const chunk = kind === 'write' && directory === 'log' ? parseChunkName(name) : undefined;
    if (chunk !== undefined) this.#written.set(cluster, [...(this.#written.get(cluster) ?? []), chunk]);
  }

  onLog(fields: object, message: string): void {
    if (message.startsWith(GAP_MESSAGE)) this.#gaps.push(fields as LogGap);
  }

  /** Checks everything since the last call. Call it when a cluster has ended, because the next one reuses entry numbers. */
  async check(store: ObjectStore): Promise<void> {
    for (const [cluster, chunks] of this.#written) {
      const { origin } = (await readClusterRecord(store, cluster)) ?? {};
      const ranges = [...chunks, ...this.#gaps].toSorted((a, b) => a.first - b.first);
      let next = origin === undefined ? ranges[0]!.first : origin.kind === 'restored' ? origin.entry + 1 : 1;
      for (const { first, last } of ranges) {
        if (first > next)
          throw new Violation(`entries ${next} to ${first - 1} are neither archived nor a reported gap`);
        next = Math.max(next, last + 1);
      }
    }
    this.#written.clear();
    this.#gaps = [];
  }
}
