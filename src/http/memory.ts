/** The memory that the clients of one node's HTTP endpoint use together. */

import type { Clock } from '../host/types.ts';
import { RequestMemory } from '../server/index.ts';

const MIB = 1024 * 1024;
/** For all requests that are being read or answered, over HTTP and WebSockets, in bytes. */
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
