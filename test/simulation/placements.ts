/** Tells tests where the default transactions of embedded clients have run (design rules, "Lock grants"). */

import { NodeGrantReceiver } from '../../src/node/grant-receiver.ts';
import type { TransactionPlacement } from '../../src/protocol/wire/index.ts';
import { watch } from './page-events.ts';

/** Reports the transactions of all nodes in this thread, until the returned function is called. */
export function watchPlacements(seen: (placement: TransactionPlacement) => void): () => void {
  return watch(NodeGrantReceiver, 'count', (_result, _receiver, [, placement]) =>
    seen(placement as TransactionPlacement),
  );
}
