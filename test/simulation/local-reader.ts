/** A client that reads from its local replica. The data must be no older than the node reports, and no older than the read token. */

import type { Client } from '../../src/client/index.ts';
import { DqliteError } from '../../src/base/lib/errors.ts';
import type { Node } from '../../src/node/index.ts';
import type { ClusterWorld, Member } from './cluster-world.ts';
import { SUMMARY, type History } from './history.ts';
import type { Value } from './simulated-client.ts';

const PAUSE_MS = 20;
/** A killed process does not respond. */
const ANSWER_MS = 3000;

interface Sample {
  /** Measured by the member's clock, which stops while its machine is suspended. */
  readonly ms: number;
  /** The newest position that any client had seen at that time. */
  readonly newest: number;
}

export class LocalReader {
  reads = 0;
  /** The number of reads that had a token. */
  readsWithToken = 0;
  isOver = false;
  readonly #world: ClusterWorld;
  readonly #member: Member;
  readonly #history: History;
  #node: Node | undefined = undefined;
  #db: Client | undefined = undefined;
  #samples: Sample[] = [];
  #turn = 0;

  constructor(world: ClusterWorld, member: Member, history: History) {
    this.#world = world;
    this.#member = member;
    this.#history = history;
  }

  /** Rejects with `Violation`. */
  async run(): Promise<void> {
    for (; !this.isOver; await this.#world.sleep(PAUSE_MS)) {
      const { node, host } = this.#member;
      if (node !== this.#node) {
        this.#node = node;
        this.#samples = [];
        this.#db = await this.#connect(node);
      }
      if (this.#db === undefined) continue;
      const nowMs = host.clock.monotonicMs();
      this.#samples.push({ ms: nowMs, newest: this.#history.newest });
      const sinceMs = nowMs - this.#db.stalenessMs;
      const floor = this.#samples.findLast(({ ms }) => ms < sinceMs)?.newest ?? 0;
      const { newest } = this.#history;
      // Every second read has a token, if a leader returns one.
      const after = this.#turn++ % 2 === 0 ? undefined : await this.#token(this.#db);
      const rows = await Promise.race([this.#read(this.#db, after), this.#world.sleep(ANSWER_MS)]);
      if (!Array.isArray(rows)) continue;
      this.#history.sawSummary(rows, after === undefined ? floor : newest);
      this.reads++;
      if (after !== undefined) this.readsWithToken++;
    }
  }

  /** Resolves with undefined if the node is not running, or is about to stop. */
  async #connect(node: Node | undefined): Promise<Client | undefined> {
    try {
      return await node?.connect(this.#history.name, { reads: 'local', acquireTimeoutMs: 500 });
    } catch (error) {
      if (error instanceof DqliteError && error.code === 'CLOSED') return undefined;
      throw error;
    }
  }

  /** Resolves with undefined if no leader responds. */
  async #token(db: Client): Promise<string | undefined> {
    const asked = db.token().catch((error: unknown) => {
      if (error instanceof DqliteError) return undefined;
      throw error;
    });
    return (await Promise.race([asked, this.#world.sleep(ANSWER_MS)])) ?? undefined;
  }

  async #read(db: Client, after: string | undefined): Promise<Value[][] | undefined> {
    try {
      return (await db.query(SUMMARY, [], { rows: 'array', integers: 'bigint', after })) as Value[][];
    } catch (error) {
      if (error instanceof DqliteError) return undefined;
      throw error;
    }
  }
}
