/**
 * Removes what is older than the promised days. What stays begins with a whole state, so every moment after it can be
 * restored. Times are those of the archive's own names.
 */

import type { Clock, Logger, Objects } from '../host/types.ts';
import { namesBelow, readCatalog } from './catalog.ts';
import { formatPiece, logFolder, stateFolder } from './names.ts';

const DAY_MS = 86_400_000;
const INTERVAL_MS = 3_600_000;

export interface RetentionOptions {
  readonly objects: Objects;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly days: number;
}

export class Retention {
  readonly #options: RetentionOptions;
  #nextMs = 0;

  constructor(options: RetentionOptions) {
    this.#options = options;
  }

  /** Removes at most one day of history an hour: so a wrong clock does little harm before it is noticed. */
  async clean(cluster: string): Promise<void> {
    const { objects, clock, logger, days } = this.#options;
    if (clock.monotonicMs() < this.#nextMs) return;
    this.#nextMs = clock.monotonicMs() + INTERVAL_MS;
    const { pieces, states } = await readCatalog(objects, cluster);
    const oldestMs = Math.min(...pieces.map(({ fromMs }) => fromMs), ...states.map(({ timeMs }) => timeMs));
    const limitMs = Math.min(clock.wallMs() - days * DAY_MS, oldestMs + DAY_MS);
    const base = states.findLast(({ timeMs }) => timeMs <= limitMs);
    if (base === undefined) return;
    const oldPieces = pieces
      .filter(({ last }) => last <= base.index)
      .map(piece => logFolder(cluster) + formatPiece(piece));
    const names = await namesBelow(objects, stateFolder(cluster));
    const oldParts = names
      .filter(name => Number(name.slice(0, 16)) < base.index)
      .map(name => stateFolder(cluster) + name);
    await objects.remove([...oldPieces, ...oldParts]);
    const removed = oldPieces.length + oldParts.length;
    if (removed > 0) logger.info({ removed, first: base.index }, 'old moments were removed from the archive');
  }
}
