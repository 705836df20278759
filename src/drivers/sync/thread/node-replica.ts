/**
 * The replica of the node in this process. A node that believes it is the leader may have been deposed, so the replica
 * counts as up to date only after it has applied an index that the current leader returned.
 */

import { sleep, type ThreadHost } from '../../../base/host/index.ts';
import type { MessagePort } from '../../../base/host/mailbox.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { Client } from '../../../client/index.ts';
import type { Node } from '../../../node/index.ts';
import { runningNodeOf } from '../../../node/node.ts';
import { parseToken } from '../../../protocol/read-token.ts';
import type { DriverReplica } from './driver-replica.ts';
import { Freshness } from './freshness.ts';

const RETRY_DELAY_MS = 50;

export class NodeReplica implements DriverReplica {
  readonly #node: Node;
  readonly #clock: ThreadHost['clock'];
  /** A client with local reads, so that the leader reports each commit to this node at once instead of in its next heartbeat. */
  readonly #client: Promise<Client>;
  readonly freshness: Freshness = new Freshness(this, () => this.#clock.monotonicMs());
  /** As of the latest wait. */
  appliedIndex = -1;

  /** `database` is needed only to create a client, so it can be any open database. */
  constructor(node: Node, clock: ThreadHost['clock'], database: string) {
    this.#node = node;
    this.#clock = clock;
    this.#client = node.connect(database, { reads: 'local', numberedParameters: false });
    // Suppress the unhandled rejection if the node is stopping. Calls that need the client still get the error.
    this.#client.catch(() => {});
  }

  get member(): bigint {
    return this.#node.id;
  }

  async waitForIndex(index: number, timeoutMs: number): Promise<boolean> {
    this.appliedIndex = (await runningNodeOf(this.#node).reach(index, timeoutMs)).index;
    return this.appliedIndex >= index;
  }

  async requestCommitIndex(endMs: number): Promise<number | undefined> {
    for (;;) {
      const timeoutMs = Math.ceil(endMs - this.#clock.monotonicMs());
      if (timeoutMs <= 0) return undefined;
      try {
        return parseToken(await (await this.#client).token({ timeoutMs }))!.index;
      } catch (error) {
        // C dqlite does not support the READINDEX request.
        if (error instanceof DqliteError && error.code === 'UNSUPPORTED') return undefined;
        await sleep(this.#clock, RETRY_DELAY_MS, true);
      }
    }
  }

  share(database: string, port: MessagePort): void {
    runningNodeOf(this.#node).share(database, port);
  }

  pinNewest(database: string): ReturnType<DriverReplica['pinNewest']> {
    return runningNodeOf(this.#node).pinVersion(database);
  }

  async close(): Promise<void> {
    await (await this.#client.catch(() => undefined))?.close();
  }
}
