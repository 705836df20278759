/** Uploads SQLite files to dqlite-node servers, which store them unchanged (wire spec section 3.23). */

import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { EXTENSION_ID, feature, uploadOption } from '../../protocol/wire/index.ts';
import type { ServerConnection } from '../transport/connection.ts';

/** Returns whether the server accepts files. C dqlite and versions up to 0.2.0 do not. */
export async function acceptsFiles(connection: ServerConnection): Promise<boolean> {
  const welcome = await connection.call({ kind: 'client', id: EXTENSION_ID, features: feature.uploads });
  return welcome.kind === 'welcome' && ((welcome.features ?? 0) & feature.uploads) !== 0;
}

export interface FilePiece {
  readonly database: string;
  /** Whole pages. */
  readonly content: Uint8Array;
  readonly isLast: boolean;
  /** Whether the file replaces the database's contents. Otherwise the database must be empty. */
  readonly replaces: boolean;
}

/** Resolves when the server has accepted the chunk or, for the last chunk, installed the file. */
export async function sendPiece(
  connection: ServerConnection,
  { database, content, isLast, replaces }: FilePiece,
): Promise<void> {
  const options = (isLast ? uploadOption.last : 0) | (replaces ? uploadOption.replace : 0);
  await connection.call({ kind: 'upload', name: encodeUtf8(database), options, content });
}
