/** Reloads a secret file, so that the secret can be rotated without a restart. */

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { DqliteError } from '../../lib/errors.ts';
import { decodeAscii } from '../../lib/user-text.ts';
import { systemErrorText } from '../system-text.ts';
import type { Credentials } from '../types.ts';
import { SecretCredentials } from './credentials.ts';
import { normalizePem } from './pem.ts';
import { parseSecretFile } from './secret.ts';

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
}

/**
 * Reads a file with a secret, tokens, certificates or keys. Returns certificates and keys normalized for OpenSSL.
 * Throws DqliteError CONFIGURATION.
 */
export function readCredentialFile(file: string): string {
  try {
    return normalizePem(decodeAscii(readFileSync(file)));
  } catch (error) {
    throw new DqliteError('CONFIGURATION', `${file} cannot be read: ${systemErrorText(error)}`, { cause: error });
  }
}
