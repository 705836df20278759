/** Uploads an SQLite file to a dqlite-node leader page by page (wire spec section 3.23), which is many times faster than SQL. */

import { FileError, type Host } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { hasTrait } from '../../base/lib/retryable.ts';
import { isDqliteNode, LeaderAccess, requestUploadBase, uploadChunk, sendEpoch } from '../../client/internal.ts';
import type { WireConnection } from '../../client/internal.ts';
import { UPLOAD_CHUNK_BYTES } from '../../core/engine/index.ts';
import { headerError, PAGE_SIZE } from '../../core/pages/index.ts';
import type { DatabaseAddress } from './server-connection.ts';
import { SourceDatabase } from './source-database.ts';

export interface PageUploadOptions {
  readonly source: SourceDatabase;
  /** Whether the file replaces the contents of the database. */
  readonly replacesDatabase: boolean;
  /** Returns true to cancel the upload. */
  readonly isStopped?: (() => boolean) | undefined;
  readonly onProgress?: (bytes: number) => void;
  /** Called before the last chunk is sent. Throws if the file has changed in the meantime. */
  readonly checkSource?: (() => void) | undefined;
  /** Rejects if the database must not be replaced. The upload commits only if nothing has changed the database since this call began. */
  readonly checkDatabase?: (() => Promise<void>) | undefined;
}

/** How many attempts to make if the leader changes. An upload has no effect until its last chunk. */
const MAX_ATTEMPTS = 5;

/** Returns whether the pages of a file can be used unchanged in a replicated database. */
export function isUploadable(source: SourceDatabase): boolean {
  const first = new Uint8Array(PAGE_SIZE);
  return source.size > 0 && source.read(first, 0) && headerError(first) === undefined;
}

export async function acceptsUploads({ host, servers }: DatabaseAddress): Promise<boolean> {
  const connection = await new LeaderAccess(host, servers).connect();
  try {
    return await isDqliteNode(connection);
  } finally {
    connection.close();
  }
}

/** Uploads a file. Resolves with false if the leader runs C dqlite, or does not support `checkDatabase`. */
export async function upload(
  { host, servers, database, epoch }: DatabaseAddress,
  options: PageUploadOptions,
): Promise<boolean> {
  const access = new LeaderAccess(host, servers);
  for (let attempt = 1; ; attempt++) {
    const connection = await access.connect();
    try {
      if (epoch !== undefined) await sendEpoch(connection, epoch);
      if (!(await isDqliteNode(connection))) return false;
      let base: number | undefined;
      if (options.checkDatabase !== undefined) {
        base = await requestUploadBase(connection);
        if (base === undefined) return false;
        await options.checkDatabase();
      }
      await sendChunks(connection, database, base, options);
      return true;
    } catch (error) {
      const isUnchanged = error instanceof DqliteError && error.committed !== 'unknown';
      if (!isUnchanged || attempt === MAX_ATTEMPTS || !hasTrait(error, 'lostLeader')) throw error;
    } finally {
      connection.close();
    }
  }
}

/** Rejects with DqliteError. `committed` is `'unknown'` if the upload may have taken effect. */
async function sendChunks(
  connection: WireConnection,
  database: string,
  base: number | undefined,
  { source, replacesDatabase, isStopped, onProgress, checkSource }: PageUploadOptions,
): Promise<void> {
  const size = Number(source.queryStrings('PRAGMA page_count')[0]![0]) * PAGE_SIZE;
  // Read the next chunk while the previous one is in flight.
  let sent: Promise<unknown> = Promise.resolve();
  for (let offset = 0; offset < size; offset += UPLOAD_CHUNK_BYTES) {
    const content = new Uint8Array(Math.min(UPLOAD_CHUNK_BYTES, size - offset));
    if (!source.read(content, offset)) throw new DqliteError('DAMAGED', 'the file is truncated');
    await sent;
    if (isStopped?.() === true) throw new DqliteError('CLOSED', 'interrupted');
    const isLast = offset + content.length === size;
    if (isLast) checkSource?.();
    sent = uploadChunk(connection, { database, content, isLast, replacesDatabase, base });
    sent.catch(() => {}); // reported before the next chunk is sent
    onProgress?.(offset + content.length);
  }
  try {
    await sent;
  } catch (error) {
    if (!(error instanceof DqliteError) || !hasTrait(error, 'unanswered')) throw error;
    const { code, message, hint } = error;
    throw new DqliteError(code, message, { cause: error, hint, committed: 'unknown' });
  }
}

/**
 * Makes a temporary copy that can be uploaded: with 4096-byte pages, and without `auto_vacuum`. Blocks while copying.
 * Closing the copy deletes it. Resolves with undefined if the host has no temporary files. Rejects with DqliteError.
 */
export async function convertPages(
  source: SourceDatabase,
  { temporaryFile }: Host,
  directory: string,
): Promise<SourceDatabase | undefined> {
  if (temporaryFile === undefined) return undefined;
  let close = (): void => {};
  try {
    const file = temporaryFile(directory);
    close = () => file.close();
    const size = source.vacuumInto(file);
    const read = (target: Uint8Array, offset: number): number => {
      file.read(target, offset);
      return Math.max(0, Math.min(target.length, size - offset));
    };
    return await SourceDatabase.open({ main: { size, read }, onClose: close });
  } catch (error) {
    close();
    if (!(error instanceof FileError)) throw error;
    throw new DqliteError('IO', `cannot write a converted copy of the file: ${error.message}`, {
      cause: error,
      hint: `the copy needs up to ${source.size} bytes in ${directory}`,
    });
  }
}
