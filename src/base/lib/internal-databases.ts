/** The names of dqlite-node's internal databases. Existing clusters store these names, so they must not change. */

export const INTERNAL_PREFIX = 'dqlite-node-';
/** The database with the permission grants. Administrators can read it. Only `changePermissions` writes to it. */
export const PERMISSIONS_DATABASE = 'dqlite-node-rights';
/** The database with the epoch of each supervised application. Only `advanceEpoch` writes to it. */
export const EPOCHS_DATABASE = 'dqlite-node-run';
/** The name prefix of the databases of `run --replicate-files`. They contain keys, so access needs the `owner` permission. */
export const FILES_PREFIX = 'dqlite-node-files-';
