/** Searches the files of a data directory for text, also inside compressed snapshots. */

import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { DecodeError } from '../../src/base/lib/bytes.ts';
import { isLz4Frame, Lz4FrameDecoder } from '../../src/core/disk-format/index.ts';

/** Returns the bytes of a file, followed by as much as can be decompressed. */
export function decodedContent(bytes: Buffer): Buffer {
  if (!isLz4Frame(bytes)) return bytes;
  const pieces: Uint8Array[] = [bytes];
  try {
    new Lz4FrameDecoder(piece => pieces.push(Buffer.from(piece))).push(bytes);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
  }
  return Buffer.concat(pieces);
}

/** The node may be running. If it removes or renames a file meanwhile, the search starts over. */
export function filesContaining(directory: string, text: string): string[] {
  const names = readdirSync(directory);
  try {
    return names.filter(name => decodedContent(readFileSync(path.join(directory, name))).includes(text));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    return filesContaining(directory, text);
  }
}
