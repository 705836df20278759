/** Earlier names of public types. */

import type { ArchiveVerification } from '../protocol/report.ts';
import type { BootstrapOptions } from './admin/cluster.ts';
import type { ClusterPermissions, Permission } from './admin/permissions.ts';

/** @deprecated Use `ArchiveVerification`. */
export type ArchiveProof = ArchiveVerification;
/** @deprecated Use `BootstrapOptions`. */
export type FoundOptions = BootstrapOptions;
/** @deprecated Use `ClusterPermissions`. */
export type ClusterRights = ClusterPermissions;
/** @deprecated Use `Permission`. */
export type Right = Permission;
