/**
 * Provides read-your-writes between the processes and threads of one machine, called siblings (design rules, "Reads in the
 * application's thread"). After a commit, a writer stores a new random token for the database in a shared file. A reader that
 * finds a new token catches up before it reads. A process without siblings skips both steps.
 */

import { randomFillSync } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { isMainThread } from 'node:worker_threads';
import { realClock } from '../../../base/host/index.ts';
import { printNotice } from '../print.ts';

/** How long a process assumes that it still has no siblings. A new sibling waits this long before its first statement. */
const SIBLING_SCAN_INTERVAL_MS = 20;
/** The number of token slots. A hash collision between databases is harmless: it only causes extra catch-ups. */
const TOKEN_SLOTS = 512;

const slotOf = (database: string): number =>
  Buffer.from(database).reduce((hash, byte) => (hash * 31 + byte) % TOKEN_SLOTS, 0);

function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}

export class SiblingProcesses {
  /** Holds one marker file for each process, plus a second one for each process that connects from worker threads. */
  readonly #directory: string;
  readonly #markerName = isMainThread ? `${process.pid}` : `${process.pid}-workers`;
  readonly #tokenFd: number;
  readonly #tokenBuffer = Buffer.alloc(8);
  /** For each database: the file offset of its token, the last token read, and the value of `#checkedMs` at that read. */
  readonly #lastSeenTokens = new Map<string, { readonly position: number; token: bigint; checkedMs: number }>();
  #checkedMs = -Infinity;
  #hadNoSiblings = false;

  /** Returns undefined if this process may not write to the node's directory, for example as another user. */
  static join(nodeDirectory: string): SiblingProcesses | undefined {
    try {
      return new SiblingProcesses(nodeDirectory);
    } catch (error) {
      printNotice(`dqlite-node: other processes of this machine may see this one's commits late: ${String(error)}`);
      return undefined;
    }
  }

  private constructor(nodeDirectory: string) {
    this.#directory = path.resolve(nodeDirectory, 'processes');
    fs.mkdirSync(this.#directory, { recursive: true });
    fs.writeFileSync(path.join(this.#directory, this.#markerName), '');
    this.#tokenFd = fs.openSync(path.join(this.#directory, 'tokens'), fs.constants.O_RDWR | fs.constants.O_CREAT);
    if (!this.#hasNoSiblings())
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, SIBLING_SCAN_INTERVAL_MS + 1);
  }

  #hasNoSiblings(): boolean {
    const nowMs = realClock.monotonicMs();
    if (nowMs - this.#checkedMs < SIBLING_SCAN_INTERVAL_MS && nowMs >= this.#checkedMs) return this.#hadNoSiblings;
    this.#checkedMs = nowMs;
    this.#hadNoSiblings = isMainThread;
    try {
      for (const name of fs.readdirSync(this.#directory)) {
        if (name === 'tokens' || name === this.#markerName) continue;
        if (isAlive(parseInt(name, 10))) this.#hadNoSiblings = false;
        else fs.rmSync(path.join(this.#directory, name), { force: true });
      }
    } catch {
      // The process may have dropped its privileges, or run out of descriptors. The open token file still works.
      this.#hadNoSiblings = false;
    }
    return this.#hadNoSiblings;
  }

  /** Must be called after a commit, before the application learns of it. */
  recordCommit(database: string): void {
    if (!this.#hasNoSiblings())
      fs.writeSync(this.#tokenFd, randomFillSync(this.#tokenBuffer), 0, 8, 8 * slotOf(database));
  }

  /** Whether a sibling may have committed to `database` since the previous call. */
  hasNewCommits(database: string): boolean {
    const isAlone = this.#hasNoSiblings();
    let seen = this.#lastSeenTokens.get(database);
    // Even without siblings, read the token once per directory scan: a sibling may have committed and then exited.
    if (isAlone && seen?.checkedMs === this.#checkedMs) return false;
    if (seen === undefined)
      this.#lastSeenTokens.set(database, (seen = { position: 8 * slotOf(database), token: 0n, checkedMs: 0 }));
    const before = seen.token;
    seen.token =
      fs.readSync(this.#tokenFd, this.#tokenBuffer, 0, 8, seen.position) === 8
        ? this.#tokenBuffer.readBigUInt64LE()
        : 0n;
    seen.checkedMs = this.#checkedMs;
    return seen.token !== before;
  }
}
