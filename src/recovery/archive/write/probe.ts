/** Tests that a follower could write the archive. It otherwise only reads, so a missing permission would show after a failover. */

import type { Clock, ObjectStore } from '../../../base/host/types.ts';
import { encodeUtf8 } from '../../../base/lib/bytes.ts';
import { MINUTE_MS } from '../archived-node.ts';

const CONTENT = 'Nodes overwrite this object to test their access. It can be deleted.\n';

export class WriteProbe {
  readonly #objects: ObjectStore;
  readonly #clock: Clock;
  #lastWriteMs: number;
  #lastWrite: Promise<void> | undefined = undefined;

  constructor(objects: ObjectStore, clock: Clock) {
    this.#objects = objects;
    this.#clock = clock;
    this.#lastWriteMs = clock.monotonicMs();
  }

  /** Writes the test object at most once a minute. Settles like the latest write. */
  async run(cluster: string): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lastWriteMs >= MINUTE_MS) {
      this.#lastWriteMs = nowMs;
      this.#lastWrite = this.#objects.write(`${cluster}/probe`, encodeUtf8(CONTENT));
    }
    await this.#lastWrite;
  }

  forgetResult(): void {
    this.#lastWrite = undefined;
  }
}
