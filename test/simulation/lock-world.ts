/** A simulated cluster with a table `t`, by default of one node, for tests of a client's pool beside the write lock. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { Client } from '../../src/client/client.ts';
import type { ConnectOptions, DqliteError } from '../../src/client/index.ts';
import { lastReleaseDirectory } from '../support/builds/last-release.ts';
import { ClusterWorld, type ClusterWorldOptions } from './cluster-world.ts';

/** A few round trips. */
export const PROMPT_MS = 50;

/** Returns the client class of the last release. */
export async function lastReleaseClient(): Promise<typeof Client> {
  const file = path.join(lastReleaseDirectory(), 'dist/src/client/client.js');
  return ((await import(pathToFileURL(file).href)) as { Client: typeof Client }).Client;
}

export class LockWorld extends ClusterWorld {
  readonly #clients: Client[] = [];

  static async run(
    scenario: (world: LockWorld, operator: Client) => Promise<void>,
    lockTimeouts?: ClusterWorldOptions['lockTimeouts'],
    { seed = 1, nodes = 1, roundTripMs = 1 }: { seed?: number; nodes?: number; roundTripMs?: number } = {},
  ): Promise<void> {
    const storage = { snapshotThreshold: 0, snapshotTrailing: 100, logCacheBytes: 2 ** 20, fileLatencyMs: () => 2 };
    const world = new LockWorld(
      { seed, nodes, hasDefaultTimes: true, lockTimeouts, latencyMs: () => roundTripMs / 2, ...storage },
      () => {},
    );
    async function live(): Promise<void> {
      await world.found();
      await using operator = await world.client({});
      await operator.exec('CREATE TABLE t (x)');
      await scenario(world, operator);
    }
    let hasEnded = false;
    const ended = Promise.race([live(), world.violation]).finally(() => (hasEnded = true));
    await Promise.all([ended, world.scheduler.runUntil(() => world.#checkPools() && hasEnded)]);
  }

  /** Runs after every event. */
  #checkPools(): true {
    for (const db of this.#clients) assert.ok(!db.hasOverlookedCall, 'a call waits beside an idle connection');
    return true;
  }

  /** `release` is the client class of the last release. */
  async client(options: Partial<ConnectOptions>, release: typeof Client = Client): Promise<Client> {
    const db = await release.connect({ servers: this.addresses, database: 'x.db', ...options }, this.clientHost);
    if (release === Client) this.#clients.push(db);
    return db;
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
