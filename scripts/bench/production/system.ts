/** What the production benchmark needs from each of the compared systems. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Database } from '../database.ts';
import type { Volumes } from './volume.ts';

export const CALLERS = 16;
export const CONNECTIONS: number = 2 * CALLERS;
const POLL_MS = 100;
const MAX_WAIT_MS = 3_600_000;

/** A smaller database stays in the log, so neither the archive nor a new member needs a snapshot. */
const MIN_MEGABYTES = 100;

export function checkSize(megabytes: number): void {
  if (megabytes < MIN_MEGABYTES) throw new Error(`--size must be at least ${MIN_MEGABYTES}`);
}

/** Three running servers with TLS and an archive. */
export interface System {
  readonly db: Database;
  /** Undefined if the system has only one kind of transaction. */
  readonly optimistic: Database | undefined;
  leader(): Promise<{ readonly directory: string; readonly pid: number }>;
  /** Finishes background work that must not count toward the next phase. */
  settle?(next: 'copy' | 'calls'): Promise<void>;
  /** Writes the first base snapshot. */
  backUp(): Promise<void>;
  /** Copies the data to a new server, which does not keep running. */
  copyToNewMember(): Promise<void>;
  /** Kills the leader. Later calls go to its successor. */
  failOver(): Promise<void>;
  stop(): Promise<void>;
}

/** Starts the servers on a copy of the loaded directory. */
export type Start = (directory: string, volumes: Volumes) => Promise<System>;

export async function until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
  const endMs = performance.now() + MAX_WAIT_MS;
  while (!(await isDone())) {
    if (performance.now() > endMs) throw new Error(`timed out waiting for ${what}`);
    await sleep(POLL_MS);
  }
}
