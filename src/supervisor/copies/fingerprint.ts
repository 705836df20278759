/** Identifies the content of a database file, regardless of its journal mode and change counters. */

import { createHash } from 'node:crypto';
import { setImmediate } from 'node:timers/promises';
import { SourceDatabase } from '../../recovery/index.ts';
import { openSource } from '../../recovery/source/index.ts';

const CHUNK_BYTES = 2 ** 20;
/** The header fields that an import or export rewrites: format versions, counters, schema cookie, library version. */
const VOLATILE_HEADER_RANGES = [
  [18, 20],
  [24, 32],
  [40, 44],
  [92, 100],
] as const;

/** Hashes a database file, including its write-ahead log. Rejects with DqliteError if the file is unreadable or changes meanwhile. */
export async function fingerprintOf(file: string): Promise<string> {
  const files = openSource(file);
  let merged: SourceDatabase | undefined;
  try {
    if (files.wal !== undefined && files.wal.size > 0) merged = await SourceDatabase.open(files);
    const content = merged ?? files.main;
    const hash = createHash('sha256');
    const buffer = new Uint8Array(CHUNK_BYTES);
    for (let offset = 0; offset < content.size; offset += CHUNK_BYTES) {
      const chunk = buffer.subarray(0, Math.min(CHUNK_BYTES, content.size - offset));
      content.read(chunk, offset);
      if (offset === 0) for (const [start, end] of VOLATILE_HEADER_RANGES) chunk.fill(0, start, end);
      hash.update(chunk);
      await setImmediate();
    }
    files.checkUnchanged();
    return hash.digest('hex');
  } finally {
    merged?.close();
    files.close();
  }
}
