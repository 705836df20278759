/** Random numbers for a simulation. Each purpose has its own stream, so that changes in one do not affect the others. */

import { crc32 } from '../lib/crc32.ts';
import { encodeUtf8 } from '../lib/bytes.ts';
import { SeededRandom } from '../lib/random.ts';

export function randomStreamFor(seed: number, purpose: string): SeededRandom {
  return new SeededRandom((crc32(encodeUtf8(purpose)) ^ Math.imul(seed, 0x9e3779b1)) >>> 0);
}
