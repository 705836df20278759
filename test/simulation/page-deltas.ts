/** Counts the page deltas of a simulated cluster, and damages their bases in some runs. */

import type { SeededRandom } from '../../src/base/lib/random.ts';
import { BasePages } from '../../src/core/peers/protocol/index.ts';

export const DELTA_MISMATCH = 'a page delta failed verification: this node requests full pages for 10 minutes';
/** The probability that a base is damaged when it is used. */
const DAMAGE_RATE = 0.005;

/** Watches all nodes in this thread, until the returned function is called. With `random`, it flips bits in bases. */
export function watchPageDeltas(count: (what: string) => void, random: SeededRandom | undefined): () => void {
  const { at } = BasePages.prototype;
  BasePages.prototype.at = function (slot) {
    const base = at.call(this, slot);
    count('bases of page deltas');
    if (random?.chance(DAMAGE_RATE) === true) {
      base.bytes[random.below(base.bytes.length)]! ^= 1 << random.below(8);
      count('damaged bases');
    }
    return base;
  };
  return () => (BasePages.prototype.at = at);
}
