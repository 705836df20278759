/**
 * Term and vote on disk. Versions alternate between two files (raft and disk spec section 5.2). The first write creates
 * both files with the same term and vote. After that a change needs no more space, so it works on a full disk.
 */

import { chooseMetadata, decodeMetadata, encodeMetadata, metadataFile } from '../disk-format/index.ts';
import type { Metadata, MetadataFile } from '../disk-format/index.ts';
import { isOutOfResources, readSmallFile, isMissingFile, type File, type Files } from '../../base/host/index.ts';
import type { ServerId, Term } from '../raft/index.ts';
import { damageError } from './damage.ts';
import { replaceFile } from './replace.ts';

const METADATA_FILE_NAMES: readonly MetadataFile[] = ['metadata1', 'metadata2'];

export class MetadataStore {
  readonly #files: Files;
  readonly #directory: string;
  readonly #openFiles = new Map<string, File>();
  /** The files that contain a version. */
  readonly #existingFiles: Set<MetadataFile>;
  #current: Metadata;

  /** Resolves when all calls of `store` so far are done. Never rejects. */
  #lastStore: Promise<void> = Promise.resolve();

  private constructor(files: Files, directory: string, current: Metadata, present: Iterable<MetadataFile>) {
    this.#files = files;
    this.#directory = directory;
    this.#current = current;
    this.#existingFiles = new Set(present);
  }

  /** Reads both files without changing anything. A new directory has version 0 and term 0. */
  static async load(files: Files, directory: string): Promise<MetadataStore> {
    const contents = new Map<MetadataFile, Uint8Array | undefined>();
    for (const name of METADATA_FILE_NAMES) {
      const bytes = await readSmallFile(files, files.join(directory, name));
      // After a crash, a new file may have its size but only zeros. It counts as empty.
      contents.set(name, bytes?.every(byte => byte === 0) === true ? new Uint8Array(0) : bytes);
    }
    for (;;) {
      const choice = chooseMetadata(contents.get('metadata1'), contents.get('metadata2'));
      switch (choice.kind) {
        case 'brandNew':
          return new MetadataStore(files, directory, { version: 0, term: 0, vote: 0n }, []);
        case 'current': {
          const reason = findInconsistency(choice.metadata, contents);
          if (reason !== undefined) throw metadataDamageError(directory, reason.file, reason.problem);
          const present = METADATA_FILE_NAMES.filter(name => contents.get(name) !== undefined);
          return new MetadataStore(files, directory, choice.metadata, present);
        }
        case 'short':
          // Too short to hold a version: treat the file as missing. It will be overwritten.
          contents.set(choice.file, undefined);
          break;
        case 'damaged':
          throw metadataDamageError(directory, choice.file, choice.reason);
      }
    }
  }

  /** Rewrites the loaded version, because the process that wrote it may have exited before its sync succeeded. */
  async rewriteLoaded(): Promise<void> {
    if (this.isNew) return;
    await this.#write(this.#current);
    await this.#createSecondFile();
  }

  /** Whether no version was ever stored. */
  get isNew(): boolean {
    return this.#current.version === 0;
  }

  get term(): Term {
    return this.#current.term;
  }

  get vote(): ServerId | undefined {
    return this.#current.vote === 0n ? undefined : this.#current.vote;
  }

  /** Stores term and vote; durable when it resolves. Calls run one after the other, alternating between the files. */
  store(term: Term, vote: ServerId | undefined): Promise<void> {
    return this.#enqueue(() => this.#store(term, vote));
  }

  /** Rewrites both files, after another process has removed or changed one. */
  restore(): Promise<void> {
    return this.#enqueue(() => this.#restore());
  }

  #enqueue(work: () => Promise<void>): Promise<void> {
    const stored = this.#lastStore.then(work);
    // A failed call must not make the next one fail.
    this.#lastStore = stored.catch(() => {});
    return stored;
  }

  async #store(term: Term, vote: ServerId | undefined): Promise<void> {
    const next = { version: this.#current.version + 1, term, vote: vote ?? 0n };
    try {
      await this.#write(next);
    } catch (error) {
      if (!isMissingFile(error)) throw error;
      return this.#restore(next);
    }
    // Rewrite both files if this file was removed or replaced. Otherwise a restart would miss the vote and could vote twice.
    if (await this.#openFiles.get(metadataFile(next.version))!.isInPlace()) await this.#createSecondFile();
    else await this.#restore();
  }

  async #restore(first: Metadata = this.#current): Promise<void> {
    for (const next of [first, { ...first, version: first.version + 1 }]) {
      const name = metadataFile(next.version);
      const file = this.#openFiles.get(name);
      this.#openFiles.delete(name);
      await file?.close();
      await replaceFile(this.#files, this.#directory, name, copy => copy.write([encodeMetadata(next)], 0));
      this.#existingFiles.add(name);
      this.#current = next;
    }
  }

  /** Creates the second file now if it is missing. C dqlite waits until the second change, when the disk may be full. */
  async #createSecondFile(): Promise<void> {
    if (this.#existingFiles.size === METADATA_FILE_NAMES.length) return;
    try {
      await this.#write({ ...this.#current, version: this.#current.version + 1 });
    } catch (error) {
      // A full disk is tolerable here: term and vote are durable in the first file, and the next change retries.
      if (!isOutOfResources(error)) throw error;
    }
  }

  async #write(next: Metadata): Promise<void> {
    const name = metadataFile(next.version);
    const file = this.#openFiles.get(name) ?? (await this.#openFile(name));
    await file.write([encodeMetadata(next)], 0);
    if (!this.#existingFiles.has(name)) {
      await this.#files.syncDirectory(this.#directory);
      this.#existingFiles.add(name);
    }
    this.#current = next;
  }

  async close(): Promise<void> {
    await this.#lastStore;
    const files = [...this.#openFiles.values()];
    this.#openFiles.clear();
    for (const file of files) await file.close();
  }

  async #openFile(name: MetadataFile): Promise<File> {
    const exists = (await this.#files.list(this.#directory)).includes(name);
    const path = this.#files.join(this.#directory, name);
    const file = await this.#files.open(path, { mode: exists ? 'write' : 'create', durable: true });
    this.#openFiles.set(name, file);
    return file;
  }
}

function metadataDamageError(directory: string, file: string, problem: string): Error {
  const impact = 'the current term and vote are unknown, and voting again could elect two leaders';
  return damageError({ directory, file, problem, impact });
}

/**
 * Returns which metadata file is damaged and why, or undefined if both look valid. The files have no checksum, but odd
 * versions are always in `metadata1`, and a later version never has a lower term.
 */
function findInconsistency(
  current: Metadata,
  contents: ReadonlyMap<MetadataFile, Uint8Array | undefined>,
): { file: MetadataFile; problem: string } | undefined {
  for (const [file, bytes] of contents) {
    if (bytes === undefined) continue;
    const { version, term } = decodeMetadata(bytes);
    if (metadataFile(version) !== file)
      return { file, problem: `version ${version} is stored in the wrong metadata file` };
    if (term > current.term)
      return {
        file,
        problem: `the term decreases from ${term} in version ${version} to ${current.term} in the next version`,
      };
  }
  return undefined;
}
