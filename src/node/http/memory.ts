/** Tracks the memory used by all HTTP clients of a node. */

import { MIB } from '../../base/lib/bytes.ts';
import type { Clock } from '../../base/host/types.ts';
import { RequestMemory } from '../../core/server/index.ts';

/** The total memory limit for requests in progress, over both HTTP and WebSockets. */
const MAX_REQUEST_BYTES = 256 * MIB;

export class HttpMemory {
  readonly clock: Clock;
  readonly requests: RequestMemory = new RequestMemory(MAX_REQUEST_BYTES);
  /** The total length of the SQL strings that Hrana clients have stored. */
  storedSqlLength = 0;

  constructor(clock: Clock) {
    this.clock = clock;
  }
}
