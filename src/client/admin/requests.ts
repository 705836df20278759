/** Administrative requests that only dqlite-node servers support: status reports, forks and file uploads. */

import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { EXTENSION_ID, feature, NO_MEMBER, uploadOption } from '../../protocol/wire/index.ts';
import { expectKind, isDqliteNode, type WireConnection } from '../transport/connection.ts';

/** Returns the status report as JSON (wire spec section 3.18), or undefined if the server has none. */
export async function requestReport(connection: WireConnection): Promise<string | undefined> {
  if (!(await isDqliteNode(connection))) return undefined;
  const reply = await connection.call({ kind: 'report' });
  return reply.kind === 'report' ? reply.json : undefined;
}

/**
 * Asks the leader to copy a database with a single log entry (wire spec, "FORK"). Resolves with the entry's index, or with
 * undefined if the leader did not fork it. The caller must then copy the pages itself.
 */
export async function requestFork(
  connection: WireConnection,
  source: string,
  target: string,
): Promise<number | undefined> {
  if (!(await isDqliteNode(connection))) return undefined;
  const reply = await connection.call({ kind: 'fork', name: encodeUtf8(target), source: encodeUtf8(source) });
  return reply.kind === 'readIndex' && reply.index > 0 ? reply.index : undefined;
}

export interface UploadChunk {
  readonly database: string;
  /** The chunk's bytes: a whole number of database pages. */
  readonly content: Uint8Array;
  readonly isLast: boolean;
  /** Whether the file replaces the database's contents. Otherwise the database must be empty. */
  readonly replacesDatabase: boolean;
  /** A result of `requestUploadBase`. The upload fails if a later entry has changed the database. */
  readonly base?: number | undefined;
}

/** Returns the leader's commit index, or undefined if the leader does not support conditional uploads. */
export async function requestUploadBase(connection: WireConnection): Promise<number | undefined> {
  const welcome = await connection.call({ kind: 'client', id: EXTENSION_ID, features: feature.conditionalUpload });
  if (welcome.kind !== 'welcome' || ((welcome.features ?? 0) & feature.conditionalUpload) === 0) return undefined;
  return expectKind('readIndex', await connection.call({ kind: 'readIndex', id: NO_MEMBER })).index;
}

/** Resolves when the server has accepted the chunk or, for the last chunk, installed the file (wire spec section 3.23). */
export async function uploadChunk(
  connection: WireConnection,
  { database, content, isLast, replacesDatabase, base }: UploadChunk,
): Promise<void> {
  const options = (isLast ? uploadOption.last : 0) | (replacesDatabase ? uploadOption.replace : 0);
  await connection.call({ kind: 'upload', name: encodeUtf8(database), options, base, content });
}
