/** Deprecated aliases of public names. */

import type { PermissionsStatus } from '../client/cluster/index.ts';
import { BOOTSTRAP_IDS } from '../core/replica/id-file.ts';

/** @deprecated Use `PermissionsStatus`. */
export type RightsStatus = PermissionsStatus;
/** @deprecated Use `BOOTSTRAP_IDS`. */
export const FOUNDER_IDS: typeof BOOTSTRAP_IDS = BOOTSTRAP_IDS;
