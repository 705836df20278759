/** Counts early responses and waits at the lock barrier, so that tests can require that they happen. */

import { LockBarrier } from '../../src/core/engine/database/lock-barrier.ts';
import { Engine, type ReplicatedDatabase } from '../../src/core/engine/index.ts';
import { EarlyResponses } from '../../src/core/engine/session/early-responses.ts';
import { PendingResponse } from '../../src/core/engine/session/response.ts';
import { watch } from './page-events.ts';

export const UNDONE_HOLDERS = 'leader changes with several uncommitted holders';

/** Counts the events of all nodes in this thread, until the returned function is called. */
export function countLockEvents(count: (what: string) => void): () => void {
  /** The last two versions on which transactions have held the lock. */
  const locked = new WeakMap<LockBarrier, readonly [previous: number, latest: number]>();
  const hasSeveralHolders = ({ barrier, store }: ReplicatedDatabase): boolean =>
    barrier.isRaised && locked.get(barrier)![0] > store.committed;
  const { stopLeading } = Engine.prototype;
  Engine.prototype.stopLeading = function (proposed) {
    if ([...this.databases.values()].some(hasSeveralHolders)) count(UNDONE_HOLDERS);
    stopLeading.call(this, proposed);
  };
  const restores = [
    () => (Engine.prototype.stopLeading = stopLeading),
    watch(LockBarrier, 'raise', (_, barrier) => {
      const [, latest] = locked.get(barrier) ?? [0, 0];
      if (barrier.version !== latest) locked.set(barrier, [latest, barrier.version]);
    }),
    watch(EarlyResponses, 'allowsRead', isEarly => isEarly && count('early answers to reads')),
    watch(EarlyResponses, 'allowsWrite', isEarly => isEarly && count('early answers to writes')),
    watch(PendingResponse, 'retryAfterBarrier', () => count('reads that waited at the lock barrier')),
  ];
  return () => restores.forEach(restore => restore());
}
