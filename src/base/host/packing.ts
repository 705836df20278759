/**
 * Packs content for external storage: compresses it, encrypts it if there is a key, and adds a checksum. The format is
 * described in docs/internals/archive-format.md.
 */

import { createCipheriv, createDecipheriv, createHash, randomBytes } from 'node:crypto';
import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib';
import { isBytes } from '../lib/bytes.ts';
import { DqliteError, messageOf } from '../lib/errors.ts';
import { setting } from '../lib/setting-names.ts';

const MAGIC = Buffer.from('dqpack1\n');
const CHECKSUM_BYTES = 16;
const HEADER_BYTES = MAGIC.length + 8 + CHECKSUM_BYTES;
const CIPHER = 'aes-256-gcm';
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
/** A 4 MiB window, so that the compressor finds a page's previous image within the same log chunk. */
const WINDOW_BITS = 22;
/** Caps the estimated decompressed size. A block of pages fits into one such buffer, which saves a copy. */
const MAX_CHUNK_BYTES = 272 * 1024;
/** Extra output space, so that incompressible content fits into one buffer too. Additional buffers would linger as garbage. */
const SLACK_BYTES = 16 * 1024;

export function pack(content: Uint8Array, quality: number, key?: Uint8Array): Uint8Array {
  const compressed = brotliCompressSync(content, {
    chunkSize: content.length + SLACK_BYTES,
    params: {
      [constants.BROTLI_PARAM_QUALITY]: quality,
      [constants.BROTLI_PARAM_LGWIN]: WINDOW_BITS,
      [constants.BROTLI_PARAM_SIZE_HINT]: content.length,
    },
  });
  const stored = key === undefined ? compressed : encrypt(compressed, key);
  const header = Buffer.alloc(HEADER_BYTES);
  MAGIC.copy(header);
  header[MAGIC.length] = key === undefined ? 0 : 1;
  checksumOf(stored).copy(header, MAGIC.length + 8);
  const packed = Buffer.concat([header, stored]);
  freeBuffers(findLargeBuffers([compressed, stored]));
  return packed;
}

/** Reverses `pack`, trying each of `keys`. `name` is used in error messages. Throws DqliteError DAMAGED or CONFIGURATION. */
export function unpack(packed: Uint8Array, name: string, keys: readonly Uint8Array[]): Uint8Array {
  const bytes = Buffer.from(packed.buffer, packed.byteOffset, packed.length);
  const damaged = (what: string): DqliteError => new DqliteError('DAMAGED', `${name} is damaged: ${what}`);
  if (bytes.length < HEADER_BYTES || !bytes.subarray(0, MAGIC.length).equals(MAGIC)) {
    throw damaged('it does not start with an archive object header');
  }
  const stored = bytes.subarray(HEADER_BYTES);
  if (!checksumOf(stored).equals(bytes.subarray(MAGIC.length + 8, HEADER_BYTES))) throw damaged('checksum mismatch');
  const compressed = bytes[MAGIC.length] === 0 ? stored : decrypt(stored, name, keys);
  try {
    const expected = Math.max(
      Math.min(MAX_CHUNK_BYTES, 8 * compressed.length),
      compressed.length + (compressed.length >>> 3),
    );
    return brotliDecompressSync(compressed, { chunkSize: expected + SLACK_BYTES });
  } catch (error) {
    throw damaged(messageOf(error));
  } finally {
    if (compressed !== stored) freeBuffers(findLargeBuffers(compressed));
  }
}

/** The smallest array worth transferring. Smaller arrays may share a pooled buffer, and are cheap to copy. */
const MIN_TRANSFER_BYTES = 64 * 1024;

/** Returns the buffers in a message that are worth transferring or freeing. */
export function findLargeBuffers(value: unknown): ArrayBuffer[] {
  const found = new Set<ArrayBuffer>();
  const visit = (item: unknown): void => {
    if (isBytes(item)) {
      if (item.length >= MIN_TRANSFER_BYTES) found.add(item.buffer as ArrayBuffer);
    } else if (typeof item === 'object' && item !== null) Object.values(item).forEach(visit);
  };
  visit(value);
  return [...found];
}

/** Frees buffers now and detaches them, because the garbage collector lets more than 100 MiB of them accumulate. */
export function freeBuffers(buffers: readonly ArrayBuffer[]): void {
  for (const buffer of buffers) if (!buffer.detached) buffer.transfer(0);
}

/** Returns the first 16 bytes of the SHA-256. */
export function checksumOf(bytes: Uint8Array): Buffer {
  return createHash('sha256').update(bytes).digest().subarray(0, CHECKSUM_BYTES);
}

export function encrypt(content: Uint8Array, key: Uint8Array): Uint8Array {
  const nonce = randomBytes(NONCE_BYTES);
  const cipher = createCipheriv(CIPHER, key, nonce);
  const body = [cipher.update(content), cipher.final()];
  const result = Buffer.concat([nonce, cipher.getAuthTag(), ...body]);
  freeBuffers(findLargeBuffers(body));
  return result;
}

/** Throws DqliteError CONFIGURATION if none of the keys decrypts the content. */
export function decrypt(content: Uint8Array, name: string, keys: readonly Uint8Array[]): Uint8Array {
  if (keys.length === 0) {
    throw new DqliteError('CONFIGURATION', `${name} is encrypted, and no secret was given`, {
      hint: `pass the cluster secret with ${setting('secret-file')}`,
    });
  }
  const tagEnd = NONCE_BYTES + TAG_BYTES;
  for (const key of keys) {
    const decipher = createDecipheriv(CIPHER, key, content.subarray(0, NONCE_BYTES));
    decipher.setAuthTag(content.subarray(NONCE_BYTES, tagEnd));
    try {
      const plain = decipher.update(content.subarray(tagEnd));
      // GCM has no padding, so this only verifies the tag.
      decipher.final();
      return plain;
    } catch {
      // Wrong key: try the next one.
    }
  }
  throw new DqliteError('CONFIGURATION', `${name} is encrypted, and none of the supplied secrets can decrypt it`, {
    hint: `use ${setting('secret-file')} to pass the cluster secret that was in use when the archive was written, or a secret that replaced it. A client secret cannot decrypt the archive`,
  });
}
