/**
 * The thresholds of low disk space, in ascending order (design rules, "Full disks"). *Free* space is what the file system reports.
 * *Spare* space includes the reserve file, and excludes what the next snapshot needs for its pages.
 */

import { MIB } from './bytes.ts';

/** What a snapshot needs besides its pages: a new segment, a root file and a `.meta` file. */
export const SNAPSHOT_OVERHEAD_BYTES: number = 0.75 * MIB;
/** The spare space that administrative commands leave, for barriers, configurations and new segments. */
export const ELECTION_BYTES: number = MIB;
/** The spare space that deletes leave, for administrative commands and for errors in the estimate of a snapshot. */
export const DELETE_FLOOR_BYTES: number = 2 * MIB;
/** The size of the reserve file, and the spare space that all other writes leave. */
export const RESERVE_BYTES: number = 4 * MIB;
/** A member that cannot regain this much spare space is exhausted: waiting for it would stop writes for good. */
export const EXHAUSTED_BYTES: number = 7 * MIB;
/** Beyond the reserve, growth leaves half the size of the databases for the log of other writes, but at most this. */
export const MAX_WORKING_BYTES: number = 8 * MIB;
/** A healthy member has space for its current log segment and the next one. */
export const MIN_FREE_BYTES: number = 16 * MIB;
/** With less spare space, a member gives up the files that it can do without. A transaction that spills leaves this much free. */
export const LOW_SPACE_BYTES: number = 64 * MIB;
/** The free space that the archive's backlog leaves for the next snapshot and the entries until then. */
export const ARCHIVE_RESERVE_BYTES: number = 256 * MIB;
/** With more free space, a member only estimates it between ticks. */
export const AMPLE_FREE_BYTES: number = 1024 * MIB;
/** Temporary files and directory archives leave this share of a disk free for the log, within these bounds. */
export const HEADROOM_FRACTION = 0.1;
export const HEADROOM_BYTES: Readonly<{ min: number; max: number }> = { min: 1024 * MIB, max: 4096 * MIB };
export const HEADROOM_INODES = { min: 1000, max: 100_000 } as const;
/** With less free space, the page file does not grow while it has a free slot. */
export const LOCALITY_FREE_BYTES: number = 2048 * MIB;
/** Defragmentation also leaves this fraction of the page file's size free, because the file keeps the space that a pass adds. */
export const DEFRAGMENTATION_FREE_FRACTION: number = 1 / 4;
