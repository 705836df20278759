/** The demo's failover test: a client that inserts rows one at a time and records the outcome of each write. */

import { DqliteError, type Client } from '../client/index.ts';

export interface FailoverReport {
  readonly acknowledged: number;
  /** Rows whose response was lost. They may have been written. */
  readonly unconfirmed: number;
  readonly found: number;
  /** Rows that were acknowledged but are missing. */
  readonly lost: number;
}

const WRITE_TIMEOUT_MS = 10_000;
const RETRY_DELAY_MS = 5;

export class FailoverWriter {
  readonly #client: Client;
  readonly #acknowledgedIds = new Set<number>();
  #unconfirmedCount = 0;
  #nextId = 1;
  #lastAcknowledgedMs = performance.now();
  #longestGapMs = 0;
  #isStopped = false;
  readonly #finished: Promise<void>;
  #failure: unknown = undefined;
  #wake: (() => void) | undefined = undefined;

  private constructor(client: Client) {
    this.#client = client;
    this.#finished = this.#writeLoop().catch((error: unknown) => {
      this.#failure = error;
      this.#wake?.();
    });
  }

  static async start(client: Client): Promise<FailoverWriter> {
    await client.exec('CREATE TABLE written (id INTEGER PRIMARY KEY)');
    return new FailoverWriter(client);
  }

  get acknowledged(): number {
    return this.#acknowledgedIds.size;
  }

  /** The longest time between two acknowledged rows, in milliseconds. */
  get longestGapMs(): number {
    return Math.round(this.#longestGapMs);
  }

  /** Waits until this many rows are acknowledged. Rejects if writing fails. */
  async waitForWrites(count: number): Promise<void> {
    while (this.#acknowledgedIds.size < count) {
      if (this.#failure !== undefined) throw this.#failure;
      await new Promise<void>(resolve => (this.#wake = resolve));
    }
  }

  /** Stops writing, and compares the table with the acknowledgements. */
  async end(): Promise<FailoverReport> {
    this.#isStopped = true;
    await this.#finished;
    const rows = await this.#client.query<{ id: number }>('SELECT id FROM written');
    const found = new Set(rows.map(({ id }) => id));
    const lost = [...this.#acknowledgedIds].filter(id => !found.has(id)).length;
    return { acknowledged: this.#acknowledgedIds.size, unconfirmed: this.#unconfirmedCount, found: found.size, lost };
  }

  async #writeLoop(): Promise<void> {
    while (!this.#isStopped) {
      const id = this.#nextId++;
      try {
        await this.#client.exec('INSERT INTO written VALUES (?)', [id], { timeoutMs: WRITE_TIMEOUT_MS });
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code === 'CLOSED') throw error;
        // Count the write as unconfirmed unless the error proves that it did not commit.
        if (error.committed !== false) this.#unconfirmedCount++;
        await new Promise(resolve => setTimeout(resolve, RETRY_DELAY_MS));
        continue;
      }
      const nowMs = performance.now();
      if (this.#acknowledgedIds.size > 0)
        this.#longestGapMs = Math.max(this.#longestGapMs, nowMs - this.#lastAcknowledgedMs);
      this.#lastAcknowledgedMs = nowMs;
      this.#acknowledgedIds.add(id);
      this.#wake?.();
    }
  }
}
