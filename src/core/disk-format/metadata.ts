/**
 * The two metadata files, which store the Raft term and vote (raft and disk spec section 5.2). Odd versions are written to
 * `metadata1` and even ones to `metadata2`, so an interrupted write leaves the previous version intact.
 */

import { assert } from '../../base/lib/assert.ts';
import { DecodeError, ByteReader, ByteWriter } from '../../base/lib/bytes.ts';

const METADATA_SIZE = 32;
const FORMAT = 1;

export interface Metadata {
  /** The first write has version 1. Each write increments it. */
  readonly version: number;
  readonly term: number;
  /** The server that got this node's vote in `term`; 0 if none. */
  readonly vote: bigint;
}

export type MetadataFile = 'metadata1' | 'metadata2';

export type MetadataChoice =
  | { readonly kind: 'brandNew' }
  | { readonly kind: 'current'; readonly metadata: Metadata }
  /** The first write to `file` was interrupted. The caller must delete the file and choose again. */
  | { readonly kind: 'short'; readonly file: MetadataFile }
  | { readonly kind: 'damaged'; readonly file: MetadataFile; readonly reason: string };

export function metadataFile(version: number): MetadataFile {
  return version % 2 === 1 ? 'metadata1' : 'metadata2';
}

export function encodeMetadata(metadata: Metadata): Uint8Array {
  assert(metadata.version > 0, 'metadata versions start at 1');
  const writer = new ByteWriter(METADATA_SIZE);
  writer.safeUint64(FORMAT);
  writer.safeUint64(metadata.version);
  writer.safeUint64(metadata.term);
  writer.uint64(metadata.vote);
  return writer.copy();
}

/** Decodes the content of a metadata file. Throws DecodeError. */
export function decodeMetadata(bytes: Uint8Array): Metadata {
  const reader = new ByteReader(bytes);
  const format = reader.uint64('metadata format');
  if (format !== BigInt(FORMAT)) throw new DecodeError(`unsupported metadata format ${format}`, 0);
  const version = reader.safeUint64('metadata version');
  if (version === 0) throw new DecodeError('invalid metadata version 0', 8);
  const term = reader.safeUint64('term');
  const vote = reader.uint64('vote');
  if (reader.remaining > 0) throw new DecodeError('unexpected bytes after the metadata', METADATA_SIZE);
  return { version, term, vote };
}

/** Chooses the newest valid state from the contents of both files. An argument is undefined if that file does not exist. */
export function chooseMetadata(metadata1: Uint8Array | undefined, metadata2: Uint8Array | undefined): MetadataChoice {
  const first = choiceFromFile('metadata1', metadata1);
  const second = choiceFromFile('metadata2', metadata2);
  if (first.kind === 'damaged') return first;
  if (second.kind === 'damaged') return second;

  // Writes overwrite in place, so only the first write to a file can leave it short. If the other file proves that the short
  // one was once complete, report damage, because a vote may be lost. C dqlite accepts any short file.
  if (first.kind === 'short') return second.kind === 'brandNew' ? first : truncatedFileChoice('metadata1');
  if (second.kind === 'short') {
    const created = first.kind === 'current' && first.metadata.version === 1;
    return created ? second : truncatedFileChoice('metadata2');
  }

  if (first.kind === 'brandNew') return second;
  if (second.kind === 'brandNew') return first;
  const { version } = first.metadata;
  if (version === second.metadata.version) {
    return { kind: 'damaged', file: 'metadata2', reason: `it has the same version as metadata1 (${version})` };
  }
  return version > second.metadata.version ? first : second;
}

function choiceFromFile(file: MetadataFile, bytes: Uint8Array | undefined): MetadataChoice {
  if (bytes === undefined) return { kind: 'brandNew' };
  if (bytes.length < METADATA_SIZE) return { kind: 'short', file };
  try {
    return { kind: 'current', metadata: decodeMetadata(bytes) };
  } catch (error) {
    if (error instanceof DecodeError) return { kind: 'damaged', file, reason: error.message };
    throw error;
  }
}

function truncatedFileChoice(file: MetadataFile): MetadataChoice {
  return { kind: 'damaged', file, reason: `the file was truncated to less than ${METADATA_SIZE} bytes` };
}
