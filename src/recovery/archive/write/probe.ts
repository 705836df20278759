/** Tests that a follower could write the archive. It otherwise only reads, so a missing permission would show after a failover. */

import type { Clock, ObjectStore } from '../../../base/host/types.ts';
import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { MINUTE_MS } from '../archived-node.ts';

const CONTENT = 'Nodes overwrite this object to test their access. It can be deleted.\n';
/** A versioned bucket keeps every upload. This leaves time to report a failure within an hour. */
const WRITE_INTERVAL_MS = 58 * MINUTE_MS;

export class WriteProbe {
  readonly #objects: ObjectStore;
  readonly #clock: Clock;
  #lastTestMs: number;
  #lastTest: Promise<void> | undefined = undefined;
  #nextWriteMs = -Infinity;

  constructor(objects: ObjectStore, clock: Clock) {
    this.#objects = objects;
    this.#clock = clock;
    this.#lastTestMs = clock.monotonicMs();
  }

  /** Tests the archive at most once a minute. Settles like the latest test. */
  async run(cluster: string): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lastTestMs >= MINUTE_MS) {
      this.#lastTestMs = nowMs;
      this.#lastTest = this.#test(`${cluster}/probe`, nowMs);
    }
    await this.#lastTest;
  }

  forgetResult(): void {
    this.#lastTest = undefined;
    this.#nextWriteMs = -Infinity;
  }

  /** Between writes, a read shows that the store is still reachable. */
  async #test(name: string, nowMs: number): Promise<void> {
    if (nowMs < this.#nextWriteMs && (await this.#objects.read(name)) !== undefined) return;
    this.#nextWriteMs = -Infinity;
    await this.#objects.write(name, encodeUtf8(CONTENT));
    this.#nextWriteMs = nowMs + WRITE_INTERVAL_MS;
  }
}
