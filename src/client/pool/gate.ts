/** The wait of a call at a `CallGate`. */

import { DqliteError } from '../../base/lib/errors.ts';
import type { WaitBudget } from './wait-budget.ts';
import type { Cancellation } from '../transport/cancellation.ts';
import { withOutcome } from '../transport/failure.ts';

/** Waits for `opening` within the limits of a call. Rejects with DqliteError NO_LEADER if the budget runs out. */
export function waitAtGate(opening: Promise<void>, budget: WaitBudget, cancellation?: Cancellation): Promise<void> {
  let unwatch: () => void;
  return new Promise<void>((resolve, reject) => {
    unwatch = budget.watch(
      () => false,
      () => reject(stillStartingError()),
    );
    if (cancellation !== undefined) cancellation.handler = error => reject(withOutcome(error, { committed: false }));
    opening.then(resolve, reject);
  }).finally(() => unwatch());
}

const stillStartingError = (): DqliteError =>
  new DqliteError('NO_LEADER', 'the database is still starting', {
    hint: 'start() waits for the other members and applies the migrations: await it before you serve requests',
    committed: false,
  });
