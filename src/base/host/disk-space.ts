/** The size and free space of a file system. Functions throw the errors of `node:fs`. */

import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { HEADROOM_BYTES, HEADROOM_FRACTION, HEADROOM_INODES } from '../lib/disk-limits.ts';

export interface DiskCapacity {
  /** Infinity if the file system reports no size, as ramfs and some FUSE file systems do. */
  readonly freeBytes: number;
  readonly totalBytes: number;
  readonly freeInodes: number;
  readonly totalInodes: number;
}

/** Only recent versions of Node.js report `frsize`. */
type Statfs = fs.StatsFs & { readonly frsize?: number };

const USUAL_BLOCK_BYTES = 4096;
/** The statfs type of FUSE. virtiofs on a macOS host reports this type and a `bsize` of `VIRTIOFS_TRANSFER_BYTES`. */
const FUSE_STATFS_TYPE = 0x65735546;
const VIRTIOFS_TRANSFER_BYTES = 1024 * 1024;
const STAT_TIMEOUT_MS = 1000;

/** Cached block sizes from the `stat` command, by device and transfer size. */
const blockSizes = new Map<string, number>();

const reserveOf = (total: number, { min, max }: { readonly min: number; readonly max: number }): number =>
  Math.min(max, Math.max(min, Math.ceil(HEADROOM_FRACTION * total)));

export const reservedBytes = (totalBytes: number): number => reserveOf(totalBytes, HEADROOM_BYTES);

export const reservedInodes = (totalInodes: number): number => reserveOf(totalInodes, HEADROOM_INODES);

export const diskSpaceSync = (path: string): DiskCapacity => capacityFromStatfs(path, fs.statfsSync(path));

export const diskSpace = async (path: string): Promise<DiskCapacity> =>
  capacityFromStatfs(path, await fs.promises.statfs(path));

function capacityFromStatfs(path: string, statfs: Statfs): DiskCapacity {
  const { bavail, blocks, ffree, files } = statfs;
  const unit = blockSize(path, statfs);
  const freeBytes = blocks === 0 ? Infinity : bavail * unit;
  return { freeBytes, totalBytes: blocks * unit, freeInodes: ffree, totalInodes: files };
}

/**
 * Returns the unit of the block counts. On Linux the unit is `frsize`; `bsize` is only the preferred transfer size, which on
 * virtiofs is 256 times the unit. Capping `bsize` would be wrong too, because ZFS and NFS really use large blocks.
 */
function blockSize(path: string, { type, bsize, frsize = 0 }: Statfs): number {
  if (frsize > 0) return frsize;
  if (process.platform !== 'linux' || bsize <= USUAL_BLOCK_BYTES) return bsize;
  const key = `${fs.statSync(path).dev} ${type} ${bsize}`;
  const guess = type === FUSE_STATFS_TYPE && bsize >= VIRTIOFS_TRANSFER_BYTES ? USUAL_BLOCK_BYTES : bsize;
  if (!blockSizes.has(key)) blockSizes.set(key, blockSizeFromStatCommand(path, bsize) ?? guess);
  return blockSizes.get(key)!;
}

/** Returns `frsize` according to the `stat` command of coreutils or BusyBox, or undefined if that fails. */
function blockSizeFromStatCommand(path: string, bsize: number): number | undefined {
  try {
    const output = execFileSync('stat', ['-f', '-c', '%s %S', '--', path], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
      timeout: STAT_TIMEOUT_MS,
    });
    const [transfer, unit = 0] = output.split(' ').map(Number);
    return transfer === bsize && unit > 0 ? unit : undefined;
  } catch {
    return undefined;
  }
}
