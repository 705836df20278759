/** The size and free space of a file system. Functions throw the errors of `node:fs`. */

import fs from 'node:fs';
import { HEADROOM_BYTES, HEADROOM_FRACTION, HEADROOM_INODES } from '../lib/disk-limits.ts';

export interface DiskCapacity {
  /** Infinity if the file system reports no size, as ramfs and some FUSE file systems do. */
  readonly freeBytes: number;
  readonly totalBytes: number;
  readonly freeInodes: number;
  readonly totalInodes: number;
}

const reserveOf = (total: number, { min, max }: { readonly min: number; readonly max: number }): number =>
  Math.min(max, Math.max(min, Math.ceil(HEADROOM_FRACTION * total)));

export const reservedBytes = (totalBytes: number): number => reserveOf(totalBytes, HEADROOM_BYTES);

export const reservedInodes = (totalInodes: number): number => reserveOf(totalInodes, HEADROOM_INODES);

export const diskSpaceSync = (path: string): DiskCapacity => capacityFromStatfs(fs.statfsSync(path));

export const diskSpace = async (path: string): Promise<DiskCapacity> =>
  capacityFromStatfs(await fs.promises.statfs(path));

/** The unit of the block counts is `frsize`. `bsize` is the preferred transfer size, which on virtiofs is 256 times the unit. */
function capacityFromStatfs({ bavail, blocks, ffree, files, frsize }: fs.StatsFs): DiskCapacity {
  const freeBytes = blocks === 0 ? Infinity : bavail * frsize;
  return { freeBytes, totalBytes: blocks * frsize, freeInodes: ffree, totalInodes: files };
}
