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

const RETRY_DELAY_MS = 50;

export class NodeReplica implements DriverReplica {
  readonly #node: Node;
  readonly #clock: ThreadHost['clock'];
  /** A client with local reads, so that the leader reports each commit to this node at once instead of in its next heartbeat. */
  readonly #client: Promise<Client>;
  /** Initially true, because the application may have written while another process ran the node. */
  isBehind = true;
  /** Always false, because every call waits until `catchUp` has finished. */
  readonly isCatchingUp = false;
  /** The log index needed by the first wait that timed out since the replica was last up to date. */
  #timedOutIndex: number | undefined = undefined;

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

  /** Without a leader, the commit index is unknown, so the replica stays marked as behind. */
  async catchUp(endMs: number, index: number | undefined): Promise<void> {
    this.isBehind = true;
    const needed = index ?? (await this.#committedIndex(endMs));
    if (needed === undefined) return;
    const leftMs = Math.max(0, Math.ceil(endMs - this.#clock.monotonicMs()));
    this.isBehind = (await runningNodeOf(this.#node).reach(needed, leftMs)).index < needed;
    this.#timedOutIndex = this.isBehind ? (this.#timedOutIndex ?? needed) : undefined;
  }

  async waitForIndex(index: number, timeoutMs: number): Promise<boolean> {
    return (await runningNodeOf(this.#node).reach(index, timeoutMs)).index >= index;
  }

  async isStalled(): Promise<boolean> {
    const missed = this.#timedOutIndex;
    if (missed !== undefined && !(await this.waitForIndex(missed, 0))) return true;
    this.#timedOutIndex = undefined;
    return false;
  }

  async #committedIndex(endMs: number): Promise<number | undefined> {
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
