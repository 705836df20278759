/** The partial file that a process has left when it died. */

import { hashOf, MAX_FILE_BYTES, readFile, statSignatureOf, statsOf } from './disk.ts';

export class AbandonedFile {
  readonly #file: string;
  #signature: string | undefined = undefined;
  /** The hash of the first content that could be read. */
  #hash: string | undefined = undefined;

  constructor(file: string) {
    this.#file = file;
    this.hasNewContent();
  }

  /** A new mode, owner or timestamp does not count. Returns false if the file is unreadable. */
  hasNewContent(): boolean {
    try {
      const stats = statsOf(this.#file);
      const signature = statSignatureOf(stats);
      if (signature === this.#signature) return false;
      const hash = stats?.isFile() ? hashOf(readFile(this.#file, MAX_FILE_BYTES)?.content ?? '') : 'no file';
      this.#hash ??= hash;
      if (hash !== this.#hash) return true;
      this.#signature = signature;
      return false;
    } catch {
      return false;
    }
  }
}
