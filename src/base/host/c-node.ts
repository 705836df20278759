/**
 * Finds the C dqlite node that is using a directory by searching /proc, so it misses processes in other containers. Read
 * errors are ignored, because a process or file can disappear at any time.
 */

import { fstat } from 'node:fs';
import fs from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';

const OPEN_SEGMENT = /^open-\d+$/;
const OWNER_WRITE_BIT = 0o200;

const fstatAsync = promisify(fstat);

/** Returns the id of the process that took the `flock` of an open file; undefined if none is found. */
export async function findFlockHolder(descriptor: number): Promise<number | undefined> {
  const { ino } = await fstatAsync(descriptor, { bigint: true });
  for (const line of (await fs.readFile('/proc/locks', 'utf8').catch(() => '')).split('\n')) {
    // Example line: "1: FLOCK ADVISORY WRITE 1234 08:01:5678 0 EOF"
    const fields = line.trim().split(/\s+/);
    if (fields[1] === 'FLOCK' && fields[5]?.split(':')[2] === String(ino)) return Number(fields[4]);
  }
  return undefined;
}

/** Returns the id of another process that writes to a directory's log. C dqlite before 1.16.5 takes no lock. */
export async function findLogWriter(directory: string): Promise<number | undefined> {
  // A cleanly stopped node leaves no open segments.
  if (!(await fs.readdir(directory)).some(name => OPEN_SEGMENT.test(name))) return undefined;
  for (const pid of (await fs.readdir('/proc').catch(() => [])).map(Number)) {
    if (Number.isNaN(pid) || pid === process.pid) continue;
    const links = `/proc/${pid}/fd`;
    // The descriptors of other users' processes cannot be read.
    const descriptors = await fs.readdir(links).catch(() => []);
    const found = await Promise.all(
      descriptors.map(name => isSegmentOpenForWriting(path.join(links, name), directory)),
    );
    if (found.includes(true)) return pid;
  }
  return undefined;
}

async function isSegmentOpenForWriting(link: string, directory: string): Promise<boolean> {
  const name = path.basename(await fs.readlink(link).catch(() => ''));
  if (!OPEN_SEGMENT.test(name)) return false;
  // Compare inodes, not paths: a process in another container can see different files at the same paths.
  const [opened, own] = await Promise.all([link, path.join(directory, name)].map(fileIdentity));
  if (opened === undefined || opened !== own) return false;
  // The permission bits of the /proc link reflect the mode in which the file was opened.
  return ((await fs.lstat(link)).mode & OWNER_WRITE_BIT) !== 0;
}

async function fileIdentity(file: string): Promise<string | undefined> {
  const stats = await fs.stat(file, { bigint: true }).catch(() => undefined);
  return stats && `${stats.dev}:${stats.ino}`;
}
