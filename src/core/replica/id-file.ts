/**
 * The file `dqlite-node-id` holds the id and address of the directory's node, and settings that do not fit in C dqlite's files
 * (raft and disk spec section 5.1). The first line is `<id> <address>`; each further line is a note, `<key> <value>`. Lines with
 * unknown keys are kept, because a later version may have written them.
 */

import { readSmallFile, writeAndClose, type Files } from '../../base/host/index.ts';
import { encodeUtf8 } from '../../base/lib/bytes.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { ServerId } from '../raft/index.ts';

/** The value of the `state` line during an automatic restore. An empty log then means the restore is unfinished. */
export const RESTORING_STATE = 'restoring';
/** The value of the `state` line while a node with a join list bootstraps an empty cluster. */
export const FOUNDING_STATE = 'founding';

/**
 * A node with one of these ids and an empty directory bootstraps a cluster, unless `join` or `new` is set. C dqlite
 * uses the same ids (raft and disk spec section 5.5).
 */
export const BOOTSTRAP_IDS: readonly ServerId[] = [1n, 0x2dc171858c3155ben];

export interface Identity {
  readonly id: ServerId;
  /** The address in the cluster's configuration. It is compared byte by byte. */
  readonly address: string;
}

type LineChanges = Readonly<Record<string, string | undefined>>;

export const ID_FILE = 'dqlite-node-id';
const FIRST_LINE = /^(\d+) (.+)$/;
const KEY_VALUE_LINE = /^(\S+) (.+)$/;
const CLUSTER_ID_PATTERN = /^[0-9a-f]{32}$/;

export class IdFile {
  readonly #files: Files;
  readonly #directory: string;
  #self: Identity | undefined;
  #lineValues: ReadonlyMap<string, string>;
  #hasUnsavedChanges = false;
  /** Settles when no write is in progress. Never rejects. */
  #lastWrite: Promise<void> = Promise.resolve();

  private constructor(files: Files, directory: string, self: Identity | undefined, notes: ReadonlyMap<string, string>) {
    this.#files = files;
    this.#directory = directory;
    this.#self = self;
    this.#lineValues = notes;
  }

  /** Reads the file, which may be missing. Rejects with DqliteError CONFIGURATION if it is damaged. */
  static async open(files: Files, directory: string): Promise<IdFile> {
    const path = files.join(directory, ID_FILE);
    const bytes = await readSmallFile(files, path);
    if (bytes === undefined) return new IdFile(files, directory, undefined, new Map());
    const [first = '', ...further] = new TextDecoder()
      .decode(bytes)
      .split('\n')
      .map(line => line.trimEnd());
    const [, id, address] = FIRST_LINE.exec(first) ?? [];
    const notes = further.filter(line => line !== '').map(line => KEY_VALUE_LINE.exec(line));
    if (id === undefined || address === undefined || notes.includes(null)) {
      throw new DqliteError('CONFIGURATION', `${path} does not identify a node`, {
        hint: 'correct the file, and save it as UTF-8: the first line must be "<id> <address>", and any other lines "<key> <value>"',
      });
    }
    const values = new Map(notes.map(match => [match![1]!, match![2]!]));
    const cluster = values.get('cluster');
    if (cluster !== undefined && !CLUSTER_ID_PATTERN.test(cluster)) {
      throw new DqliteError('CONFIGURATION', `${path}: invalid cluster id: ${cluster}`, {
        hint: 'the cluster id must have 32 hexadecimal digits: correct the "cluster" line, or remove it so that the node fetches the id again',
      });
    }
    return new IdFile(files, directory, { id: BigInt(id), address }, values);
  }

  /** The node that the file names; undefined if there is no file. */
  get self(): Identity | undefined {
    return this.#self;
  }

  /** Returns the value of the line with this key. */
  note(key: string): string | undefined {
    return this.#lineValues.get(key);
  }

  /** Like `write`, but keeps the changes in memory until the next `write` or `save`. */
  change(self: Identity, changes: LineChanges = {}): void {
    const notes = new Map(this.#lineValues);
    for (const [key, value] of Object.entries(changes)) {
      if (value === undefined) notes.delete(key);
      else notes.set(key, value);
    }
    this.#self = self;
    this.#lineValues = notes;
    this.#hasUnsavedChanges = true;
  }

  /** Writes the file if `change` has left unsaved changes. Rejects with FileError. */
  async save(): Promise<void> {
    if (this.#hasUnsavedChanges) await this.restore();
  }

  /** Durably replaces the file. `changes` sets lines by key, and an undefined value removes a line. Rejects with FileError. */
  write(self: Identity, changes: LineChanges = {}): Promise<void> {
    this.change(self, changes);
    this.#hasUnsavedChanges = false;
    const lines = [`${self.id} ${self.address}`, ...[...this.#lineValues].map(([key, value]) => `${key} ${value}`), ''];
    const written = this.#lastWrite.then(() => this.#replace(lines.join('\n')));
    this.#lastWrite = written.catch(() => {});
    return written;
  }

  /** Writes the file again, after another process has removed or changed it. */
  restore(): Promise<void> {
    return this.#self === undefined ? Promise.resolve() : this.write(this.#self);
  }

  /** Replaces the file atomically: after a crash it has either the old or the new text. */
  async #replace(text: string): Promise<void> {
    const files = this.#files;
    const path = files.join(this.#directory, ID_FILE);
    const temporary = `${path}.new`;
    if ((await files.list(this.#directory)).includes(`${ID_FILE}.new`)) await files.remove(temporary);
    await writeAndClose(await files.open(temporary, { mode: 'create' }), encodeUtf8(text));
    await files.rename(temporary, path);
    await files.syncDirectory(this.#directory);
  }
}
