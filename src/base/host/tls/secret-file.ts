/** Reloads a secret file, so that the secret can be rotated without a restart. */

import { readFileSync } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import path from 'node:path';
import { queueFileCheck, unreadableFileError } from '../file-checks.ts';
import type { Credentials } from '../types.ts';
import { SecretCredentials } from './credentials.ts';
import { normalizePem } from './pem.ts';
import { archiveWrappingKeys, parseSecretFile } from './secret.ts';

export class SecretFile {
  readonly #path: string;
  #text: string | undefined = undefined;

  constructor(file: string) {
    // Resolve the path now, because the application may change its working directory before the next read.
    this.#path = path.resolve(file);
  }

  /**
   * Returns the credentials if the file has changed since the last call. Throws DqliteError CONFIGURATION if it cannot
   * be read or holds no secret.
   */
  readIfChanged(): Credentials | undefined {
    const text = readCredentialFile(this.#path);
    if (text === this.#text) return undefined;
    this.#text = text;
    return new SecretCredentials(parseSecretFile(text, this.#path));
  }

  /** The archive's wrapping keys for the secrets that were loaded last. Does not read the file. */
  get archiveSecrets(): Uint8Array[] {
    return archiveWrappingKeys(this.#text!, this.#path);
  }

  /** Reads the file without blocking, and calls `apply` if it has changed. Keeps rejecting while the file is unusable. */
  async reload(apply: (credentials: Credentials) => void): Promise<void> {
    const text = await rereadCredentialFile(this.#path);
    if (text === undefined || text === this.#text) return;
    apply(new SecretCredentials(parseSecretFile(text, this.#path)));
    this.#text = text;
  }
}

/** In Windows PowerShell, `dqlite-node secret > cluster.secret` writes UTF-16. Invalid bytes are tolerated, because comments can have them. */
function credentialText(bytes: Uint8Array): string {
  const isUtf16 = bytes[0] === 0xff && bytes[1] === 0xfe;
  return normalizePem(new TextDecoder(isUtf16 ? 'utf-16le' : 'utf-8').decode(bytes));
}

/**
 * Reads a file with a secret, tokens, certificates or keys. Returns certificates and keys normalized for OpenSSL.
 * Throws DqliteError CONFIGURATION.
 */
export function readCredentialFile(file: string): string {
  try {
    return credentialText(readFileSync(file));
  } catch (error) {
    throw unreadableFileError(file, error);
  }
}

export type CredentialReader = typeof readCredentialFile;

/** Like `readCredentialFile`, but does not block. Resolves with undefined for a pipe or terminal, which can be read only once. */
function rereadCredentialFile(file: string): Promise<string | undefined> {
  return queueFileCheck(async () => {
    try {
      const stats = await stat(file);
      if (stats.isFIFO() || stats.isSocket() || stats.isCharacterDevice()) return undefined;
      return credentialText(await readFile(file));
    } catch (error) {
      throw unreadableFileError(file, error);
    }
  });
}

/**
 * Runs the synchronous code with which a start loads credentials, but reads its files without blocking. `load` is interrupted at
 * each file that has not been read yet, and runs again. Resolves with undefined if a file can be read only once.
 */
export async function reloadCredentials<Result>(load: (read: CredentialReader) => Result): Promise<Result | undefined> {
  const texts = new Map<string, string>();
  for (;;) {
    let wanted: string | undefined;
    try {
      return load(file => {
        if (texts.has(file)) return texts.get(file)!;
        wanted = file;
        throw new Error(`${file} has not been read yet`);
      });
    } catch (error) {
      if (wanted === undefined) throw error;
    }
    const text = await rereadCredentialFile(wanted);
    if (text === undefined) return undefined;
    texts.set(wanted, text);
  }
}
