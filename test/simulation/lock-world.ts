/** A simulated cluster with a table `t`, by default of one node, for tests of a client's pool beside the write lock. */

import { Client } from '../../src/client/client.ts';
import type { ConnectOptions, DqliteError } from '../../src/client/index.ts';
import { ClusterWorld, type ClusterWorldOptions } from './cluster-world.ts';

/** A few round trips. */
export const PROMPT_MS = 50;

export class LockWorld extends ClusterWorld {
  static async run(
    scenario: (world: LockWorld, operator: Client) => Promise<void>,
    lockTimeouts?: ClusterWorldOptions['lockTimeouts'],
    { seed = 1, nodes = 1 }: { seed?: number; nodes?: number } = {},
  ): Promise<void> {
    const storage = { snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20, fileLatencyMs: () => 2 };
    const world = new LockWorld(
      { seed, nodes, hasDefaultTimes: true, lockTimeouts, latencyMs: () => 0.5, ...storage },
      () => {},
    );
    async function live(): Promise<void> {
      await world.found();
      await using operator = await world.client({});
      await operator.exec('CREATE TABLE t (x)');
      await scenario(world, operator);
    }
    await world.scheduler.run(Promise.race([live(), world.violation]));
  }

  /** `release` is the client class of an earlier release. */
  client(options: Partial<ConnectOptions>, release: typeof Client = Client): Promise<Client> {
    return release.connect({ servers: this.addresses, database: 'x.db', ...options }, this.clientHost);
  }

  /** Starts calls under the lock of `holder`, and returns their errors. Meanwhile `reader` must get prompt responses. */
  async behindLock(
    holder: Client,
    ms: number,
    start: () => PromiseLike<unknown>[],
    reader?: Client,
  ): Promise<DqliteError[]> {
    await using connection = await holder.reserve();
    await connection.exec('BEGIN IMMEDIATE');
    const outcomes = Promise.allSettled(start());
    for (const endMs = this.scheduler.nowMs + ms; this.scheduler.nowMs < endMs;) {
      await this.sleep(300);
      await connection.query('SELECT 1');
      for (const sql of ['SELECT x FROM t', 'PRAGMA table_info(t)'])
        await reader?.query(sql, [], { timeoutMs: PROMPT_MS });
      await reader?.token({ timeoutMs: PROMPT_MS });
    }
    await connection.exec('COMMIT');
    return (await outcomes).flatMap(outcome => (outcome.status === 'rejected' ? [outcome.reason as DqliteError] : []));
  }
}
