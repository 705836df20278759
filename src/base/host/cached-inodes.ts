/**
 * Reads the attributes of local files on the calling thread. A call through the thread pool wakes two threads, and
 * the periodic checks make several calls per file (design rules, "Idle nodes").
 */

import fs from 'node:fs';

/** The statfs types of ext4, XFS, Btrfs, F2FS, ZFS, tmpfs and overlayfs. NFS and FUSE would ask a server, which may hang. */
const LOCAL_TYPES = new Set([0xef53, 0x58465342, 0x9123683e, 0xf2f52010, 0x2fc12fc1, 0x01021994, 0x794c7630]);
/** One in this many calls is left to the thread pool, so that a large directory does not hold up the event loop. */
const CALLS_PER_TURN = 100;
const MAX_PASSED_STATES = 4096;

/** Use this only for files that are open, were just listed, or belong to the program: another lookup could wait for a disk that hangs. */
export class CachedInodes {
  readonly #passedStates = new Set<string>();
  #calls = 0;

  /** Resolves with undefined unless the path's file system answers from the kernel's inode cache. */
  static async of(path: string): Promise<CachedInodes | undefined> {
    if (process.platform !== 'linux') return undefined;
    const statfs = await fs.promises.statfs(path).catch(() => undefined);
    return LOCAL_TYPES.has(statfs?.type ?? 0) ? new CachedInodes() : undefined;
  }

  /** Returns undefined if the caller must use the thread pool: for any error, and for a link, which may lead to another mount. */
  stat(path: string): fs.BigIntStats | undefined {
    if (++this.#calls % CALLS_PER_TURN === 0) return undefined;
    try {
      const stats = fs.lstatSync(path, { bigint: true });
      return stats.isFile() ? stats : undefined;
    } catch {
      return undefined;
    }
  }

  /**
   * Runs `check`, which tests access to a file in the thread pool, unless it has passed before and nothing has changed. Any change
   * of permissions, owner or attributes updates `ctime`. `access` covers the mount's flags.
   */
  async checkIfChanged(path: string, permissions: number, check: () => Promise<void>): Promise<void> {
    const stats = this.stat(path);
    const state = stats && [stats.dev, stats.ino, stats.mode, stats.ctimeNs, permissions, process.geteuid!()].join();
    if (state !== undefined && this.#passedStates.has(state) && hasAccess(path, permissions)) return;
    await check();
    if (this.#passedStates.size >= MAX_PASSED_STATES) this.#passedStates.clear();
    if (state !== undefined) this.#passedStates.add(state);
  }
}

function hasAccess(path: string, permissions: number): boolean {
  try {
    fs.accessSync(path, permissions);
    return true;
  } catch {
    return false;
  }
}
