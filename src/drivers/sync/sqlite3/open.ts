/** Opens the connection for a file name and a mode. */

import path from 'node:path';
import { ClusterConnection } from '../cluster/connection.ts';
import type { Opening } from '../cluster/messages.ts';
import { nodeThread } from '../cluster/node.ts';
import { nodeOptionsOf, type ClusterOptions } from '../cluster/options.ts';
import { isUri } from '../location.ts';
import { openConnection } from '../open.ts';
import type { PlainConnection } from '../plain/connection.ts';
import type { AsyncConnection } from './connection.ts';
import { OPEN_CREATE, OPEN_READONLY, OPEN_SHAREDCACHE } from './constants.ts';
import { InMemoryConnection } from './in-memory.ts';
import { ReplicatedConnection } from './replicated.ts';

/** The `sqlite3` package waits 1 s for a lock. A replicated transaction holds it longer than a local one. */
const TIMEOUT_MS = 5000;

/** The files that have been opened before. ORMs open a connection for each transaction, which must not block. */
const known = new Map<string, Opening>();

const withCache = (name: string, mode: number): string =>
  isUri(name) && (mode & OPEN_SHAREDCACHE) !== 0 ? `${name}${name.includes('?') ? '&' : '?'}cache=shared` : name;

async function connectionOf(name: string, mode: number, options: ClusterOptions): Promise<AsyncConnection> {
  const key = JSON.stringify([path.resolve(name), mode, options.database]);
  if (!known.has(key) || options.isMissing === true) {
    const isReadOnly = (mode & OPEN_READONLY) !== 0;
    const common = { isReadOnly, timeoutMs: TIMEOUT_MS };
    const mustExist = (mode & OPEN_CREATE) === 0;
    // This blocks until the node has started and the database exists.
    const first = openConnection(name, { ...common, doubleQuotedStrings: true }, { ...options, ...common, mustExist });
    if (!(first instanceof ClusterConnection)) return new InMemoryConnection(first as PlainConnection);
    first.close();
    known.set(key, first.opening);
  }
  return ReplicatedConnection.open(nodeThread(nodeOptionsOf(options)), known.get(key)!);
}

/** Rejects with SqlFailure or TypeError. */
export async function open(name: string, mode: number, options: ClusterOptions): Promise<AsyncConnection> {
  const connection = await connectionOf(withCache(name, mode), mode, options);
  try {
    await connection.exec('PRAGMA foreign_keys = OFF');
    return connection;
  } catch (error) {
    await connection.close();
    throw error;
  }
}
