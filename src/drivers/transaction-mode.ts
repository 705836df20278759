/** The `transactionMode` option of the Kysely and Prisma drivers. */

import { DqliteError } from '../client/index.ts';

export type TransactionMode = 'immediate' | 'lazy' | 'concurrent';

/** Returns the mode, or the default. Throws DqliteError USAGE. */
export function transactionModeOf(mode: unknown = 'immediate'): TransactionMode {
  if (mode === 'immediate' || mode === 'lazy' || mode === 'concurrent') return mode;
  throw new DqliteError('USAGE', `transactionMode must be "immediate", "lazy" or "concurrent", not ${String(mode)}`);
}
