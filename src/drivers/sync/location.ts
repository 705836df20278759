/** Parses a database name: a path, `:memory:`, or a URI (https://sqlite.org/uri.html). */

import { unescape } from 'node:querystring';
import { SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { sqliteFailure } from './connection.ts';

export interface DatabaseLocation {
  /** The file path, or undefined for an in-memory database. */
  readonly file: string | undefined;
  /** Set for a shared in-memory database. Connections in this thread with the same name use the same database. */
  readonly sharedName?: string | undefined;
  readonly isReadOnly?: boolean;
  readonly mustExist?: boolean;
}

const URI = /^file:(?:\/\/(?<authority>[^/]*))?(?<path>[^?#]*)(?:\?(?<query>[^#]*))?/s;
const MODES = ['ro', 'rw', 'rwc', 'memory'];

export const isUri = (name: string): boolean => name.startsWith('file:');

/** Throws SqlFailure for a URI that SQLite rejects. */
export function parseLocation(name: string): DatabaseLocation {
  if (!isUri(name)) return { file: name === '' || name === ':memory:' ? undefined : name };
  const { authority = '', path = '', query } = URI.exec(name)!.groups!;
  if (authority !== '' && authority !== 'localhost') {
    throw sqliteFailure(SQLITE_ERROR, `invalid uri authority: ${authority}`);
  }
  // If a parameter is repeated, its last value applies.
  const { mode = 'rwc', cache, vfs, immutable = '0' } = Object.fromEntries(new URLSearchParams(query));
  if (!MODES.includes(mode)) throw sqliteFailure(SQLITE_ERROR, `no such access mode: ${mode}`);
  const decoded = unescape(path);
  const isReadOnly = mode === 'ro' || /^(?:[1-9]|on$|yes$|true$)/i.test(immutable);
  if (decoded === '' || decoded === ':memory:' || mode === 'memory' || vfs === 'memdb') {
    const isShared = (cache === 'shared' && decoded !== '') || (vfs === 'memdb' && decoded.startsWith('/'));
    return { file: undefined, sharedName: isShared ? decoded : undefined, isReadOnly };
  }
  const file = process.platform === 'win32' ? decoded.replace(/^\/(?=[a-z]:)/i, '') : decoded;
  return { file, isReadOnly, mustExist: mode === 'rw' };
}
