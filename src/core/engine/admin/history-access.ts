/** Decides how much of the history of a database name a client may read (design rules, "Access to history"). */

import type { Engine } from '../engine.ts';
import type { HistoryPermission } from '../settings/grant-indexes.ts';

/** Limits the states that a client may read. Reading a commit requires access to the state before it. */
export interface HistoryLimit {
  /** The states before this log index are closed. */
  readonly closedBefore: number;
  /** A state before this log index is open only if the archive shows that no deletion follows it up to this index. */
  readonly uncheckedBefore: number;
}

/** Returns undefined if the client may read all history. `key` is the database name as a byte string. */
export function historyLimitOf(
  { permissions, changedDatabases, isInstalling }: Engine,
  client: string,
  key: string,
  right: HistoryPermission,
): HistoryLimit | undefined {
  if (permissions.mayAdminister(client)) return undefined;
  const granted = permissions.grantIndexOf(client, key, right);
  if (granted === Infinity) return { closedBefore: Infinity, uncheckedBefore: 0 };
  const erased = permissions.erasures.indexOf(key);
  if (granted === 0 && erased === 0) return undefined;
  const deleted = changedDatabases.lastDeletionOf(key);
  // This node remembers only the last deletion, and none that a snapshot has skipped.
  if (isInstalling || (deleted ?? 0) > granted) return { closedBefore: erased, uncheckedBefore: granted };
  if (deleted !== undefined) return { closedBefore: Math.max(erased, deleted), uncheckedBefore: 0 };
  return { closedBefore: erased, uncheckedBefore: Math.min(granted, changedDatabases.horizonIndex) };
}

/** Whether the state at a log index, and all later commits, are known to be open without reading the archive. */
export function isHistoryOpen(limit: HistoryLimit | undefined, index: number): boolean {
  return limit === undefined || index >= Math.max(limit.closedBefore, limit.uncheckedBefore);
}
