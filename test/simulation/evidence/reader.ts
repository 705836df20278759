/** An application that keeps starting reads, even while earlier ones hang, and checks each result against the history. */

import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import type { SimulatedHost } from '../../../src/base/simulation/index.ts';
import type { Client } from '../../../src/client/index.ts';
import { EvidenceSampler, type AskForEvidence, type ClientHost } from '../../../src/client/internal.ts';
import { SUMMARY, type History } from '../history.ts';
import type { Value } from '../simulated-client.ts';

const MAX_PENDING_READS = 40;
const AS_STORED = { rows: 'array', integers: 'bigint' } as const;

interface Surroundings {
  sleep(ms: number): Promise<void>;
  violated(error: Error): void;
}

/** Returns the host of a client that takes its evidence from the node at `address`. */
export function withSampler(host: SimulatedHost, address: string, ask: AskForEvidence): ClientHost {
  const { net, clock, random, serversAt } = host;
  return { net, clock, random, serversAt, evidenceSampler: new EvidenceSampler(clock, address, ask) };
}

export class EvidenceReader {
  readonly #world: Surroundings;
  readonly #db: Client;
  readonly #history: History;
  readonly #random: SeededRandom;
  #pendingCount = 0;
  #isStopped = false;

  /** `paceMs` is the longest pause between two reads. */
  constructor(world: Surroundings, db: Client, history: History, random: SeededRandom, paceMs: number) {
    this.#world = world;
    this.#db = db;
    this.#history = history;
    this.#random = random;
    void this.#run(paceMs);
  }

  stop(): void {
    this.#isStopped = true;
  }

  async #run(paceMs: number): Promise<void> {
    for (; !this.#isStopped; await this.#world.sleep(this.#random.float() * paceMs)) {
      if (this.#pendingCount < MAX_PENDING_READS) void this.#readAndCheck();
    }
  }

  async #readAndCheck(): Promise<void> {
    const floor = this.#history.newest;
    this.#pendingCount++;
    try {
      this.#history.sawSummary(await this.#read(), floor);
    } catch (error) {
      if (!(error instanceof DqliteError)) this.#world.violated(error as Error);
    }
    this.#pendingCount--;
  }

  async #read(): Promise<Value[][]> {
    const query = this.#db.query(SUMMARY, [], AS_STORED);
    if (this.#random.chance(0.9)) return (await query) as Value[][];
    const rows: Value[][] = [];
    for await (const row of query) rows.push(row as Value[]);
    return rows;
  }
}
