/**
 * `Files` for a throwaway data directory. File names exist only in memory and the contents are in unlinked files, so the
 * operating system frees everything even if the process is killed. Nothing is synced.
 */

import fs from 'node:fs';
import path from 'node:path';
import { NodejsBlockingFile } from './blocking-file.ts';
import { NodejsTemporaryFile, temporaryDirectory } from './temporary-file.ts';
import { FileError, type DirectoryLock, type File, type Files, type OpenOptions } from './types.ts';

/** A reference-counted file. Its name and each open handle hold one reference, and the last release closes the file. */
class RefCountedFile {
  readonly file: NodejsTemporaryFile = new NodejsTemporaryFile(temporaryDirectory());
  references = 1;

  release(): void {
    if (--this.references === 0) this.file.close();
  }
}

export class AnonymousFiles implements Files {
  readonly #names = new Map<string, RefCountedFile>();
  readonly #handleClosers = new Set<() => void>();

  async open(target: string, { mode }: OpenOptions): Promise<File> {
    if (mode === 'create') {
      if (this.#names.has(target)) throw new FileError('EEXIST', target, `${target}: file already exists`);
      this.#names.set(target, new RefCountedFile());
    }
    const content = this.#contentOf(target);
    const { descriptor, path: directory } = content.file.handle;
    const file = new NodejsBlockingFile({ descriptor, path: path.join(directory, path.basename(target)) });
    const close = (): void => {
      file.invalidate();
      if (this.#handleClosers.delete(close)) content.release();
    };
    content.references++;
    this.#handleClosers.add(close);
    const size = (): number => fs.fstatSync(descriptor).size;
    return {
      path: target,
      read: async (bytes, offset) => {
        const count = Math.max(0, Math.min(bytes.length, size() - offset));
        file.read(bytes.subarray(0, count), offset);
        return count;
      },
      write: async (pieces, offset) => file.write(pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces), offset),
      sync: async () => {},
      truncate: async length => file.truncate(length),
      size: async () => size(),
      isInPlace: async () => this.#names.get(target) === content,
      blocking: () => file,
      close: async () => close(),
    };
  }

  async list(directory: string): Promise<string[]> {
    const names = [...this.#names.keys()].filter(name => path.posix.dirname(name) === directory);
    return names.map(name => path.posix.basename(name));
  }

  async makeDirectory(): Promise<void> {}

  async rename(from: string, to: string): Promise<void> {
    const content = this.#contentOf(from);
    this.#names.delete(from);
    this.#names.get(to)?.release();
    this.#names.set(to, content);
  }

  async remove(target: string): Promise<void> {
    this.#contentOf(target).release();
    this.#names.delete(target);
  }

  async syncDirectory(): Promise<void> {}

  join(...parts: string[]): string {
    return path.posix.join(...parts);
  }

  /** Takes no real lock, because no other process can reach these files. */
  async lock(): Promise<DirectoryLock> {
    return { check: async () => {}, release: async () => {} };
  }

  /** Closes all open files, as the end of a process does. */
  closeAll(): void {
    for (const close of this.#handleClosers) close();
  }

  removeAll(): void {
    for (const content of this.#names.values()) content.release();
    this.#names.clear();
  }

  #contentOf(target: string): RefCountedFile {
    const content = this.#names.get(target);
    if (content === undefined) throw new FileError('ENOENT', target, `${target}: no such file`);
    return content;
  }
}
