/** The memory that the clients of one node's HTTP endpoint use together. */

import type { Clock } from '../host/types.ts';
import { RequestMemory } from '../server/index.ts';
import { MemoryBudget } from './budget.ts';

const MIB = 1024 * 1024;
/** For all requests that are being read or answered, over HTTP and WebSockets, in bytes. */
const MAX_REQUEST_BYTES = 256 * MIB;
/** For the SQL texts that all clients of Hrana store, in characters. */
const MAX_TEXT_LENGTH = 64 * MIB;

export class HttpMemory {
  readonly clock: Clock;
  readonly requests: RequestMemory = new RequestMemory(MAX_REQUEST_BYTES);
  readonly texts: MemoryBudget = new MemoryBudget(MAX_TEXT_LENGTH, 'stored SQL strings');

  constructor(clock: Clock) {
    this.clock = clock;
  }
}
