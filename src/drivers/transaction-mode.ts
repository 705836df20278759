/** The `transactionMode` option of the Kysely and Prisma drivers. */

import { DqliteError } from '../client/index.ts';

/** Returns the mode, or the default. Throws DqliteError USAGE. */
export function transactionModeOf(mode: unknown = 'immediate'): 'immediate' | 'concurrent' {
  if (mode === 'immediate' || mode === 'concurrent') return mode;
  throw new DqliteError('USAGE', `transactionMode must be "immediate" or "concurrent", not ${String(mode)}`);
}
