/** How far the program's own node has applied the log. Reads on its copy can wait for an entry. */

import type { Clock } from '../../host/types.ts';
import { EXTENSION_ID, feature } from '../../protocol/client/index.ts';
import type { ServerConnection } from '../transport/connection.ts';
import { sleep } from '../host.ts';

/** Limit for one question. */
export const ANSWER_MS = 2000;
/** Pauses between two questions while a read waits. */
const FIRST_PAUSE_MS = 1;
const LONGEST_PAUSE_MS = 16;

export class OwnProgress {
  /** The node has applied this entry, and perhaps later ones. */
  appliedIndex = 0;
  /** The identity of the node's cluster, as far as it was known at the last question. */
  clusterId: string | undefined = undefined;
  readonly #clock: Clock;
  readonly #connect: () => Promise<ServerConnection>;
  #connection: ServerConnection | undefined = undefined;
  #asking: Promise<void> | undefined = undefined;

  constructor(clock: Clock, connect: () => Promise<ServerConnection>) {
    this.#clock = clock;
    this.#connect = connect;
  }

  /** Asks the node. All callers of one moment share a question. Never rejects. */
  ask(): Promise<void> {
    this.#asking ??= this.#ask().finally(() => (this.#asking = undefined));
    return this.#asking;
  }

  async #ask(): Promise<void> {
    try {
      this.#connection ??= await this.#open();
      const answer = await this.#connection.callWithin(this.#clock, ANSWER_MS, { kind: 'report' });
      if (answer.kind !== 'report') return;
      const { cluster, metrics } = JSON.parse(answer.json) as Report;
      this.clusterId = cluster;
      this.appliedIndex = metrics.appliedIndex;
    } catch {
      this.close();
    }
  }

  /** While this connection is open, the node knows that its copy is read, and wants to hear of each commit at once. */
  async #open(): Promise<ServerConnection> {
    const connection = await this.#connect();
    const features = feature.report | feature.localReads;
    void connection.call({ kind: 'client', id: EXTENSION_ID, features }).catch(() => {});
    return connection;
  }

  /** Asks again and again until the node has applied an entry, or `isOver` returns true. */
  async reach(index: number, isOver: () => boolean): Promise<void> {
    for (let pauseMs = FIRST_PAUSE_MS; !isOver(); pauseMs = Math.min(2 * pauseMs, LONGEST_PAUSE_MS)) {
      await this.ask();
      if (this.appliedIndex >= index) return;
      await sleep(this.#clock, pauseMs);
    }
  }

  close(): void {
    this.#connection?.close();
    this.#connection = undefined;
  }
}

interface Report {
  readonly cluster?: string;
  readonly metrics: { readonly appliedIndex: number };
}
