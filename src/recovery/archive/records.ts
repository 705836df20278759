/** A small JSON document in the archive. Objects are never overwritten, so each update writes a new, numbered version. */

import type { ObjectStore } from '../../base/host/types.ts';
import { decodeUtf8, encodeUtf8 } from '../../base/lib/bytes.ts';
import { sortKey } from './format/names.ts';
import { SortedListing, type StoredObject } from './read/sorted-listing.ts';

interface RecordVersion {
  readonly number: number;
}

type StoredVersion = Pick<StoredObject<RecordVersion>, 'number' | 'path'>;

const parseName = (name: string): RecordVersion | undefined =>
  /^\d{16}\.json$/.test(name) ? { number: Number.parseInt(name, 10) } : undefined;

export class VersionedRecord<Content> {
  readonly #objects: ObjectStore;
  readonly #directory: SortedListing<RecordVersion>;
  readonly #validate: (content: Content) => Content | undefined;

  /** `validate` receives arbitrary JSON. If it throws or returns undefined, the version is skipped. */
  constructor(objects: ObjectStore, path: string, validate: (content: Content) => Content | undefined) {
    this.#objects = objects;
    this.#directory = new SortedListing(objects, path, parseName);
    this.#validate = validate;
  }

  /** Returns the newest readable version. */
  async read(): Promise<Content | undefined> {
    return this.#readNewest(await this.#directory.listAround(() => true));
  }

  /** Writes the result of `next` if it changed, and returns it. Keeps the previous version, as listings may lag. */
  async update(next: (content: Content | undefined) => Content | Promise<Content>): Promise<Content> {
    const names: StoredVersion[] = [...(await this.#directory.listAround(() => true))];
    let added = this.#versionAfter(names);
    // The listing may lag, so probe for newer versions by name. A stale version could make an update look redundant.
    while ((await this.#objects.read(added.path)) !== undefined) {
      names.push(added);
      added = this.#versionAfter(names);
    }
    const before = await this.#readNewest(names);
    const after = await next(before);
    const text = JSON.stringify(after);
    if (text === JSON.stringify(before)) return after;
    await this.#objects.write(added.path, encodeUtf8(text));
    if (names.length > 1) await this.#objects.remove(names.slice(0, -1).map(({ path }) => path));
    return after;
  }

  #versionAfter(names: readonly RecordVersion[]): StoredVersion {
    const number = (names.at(-1)?.number ?? 0) + 1;
    return { number, path: `${this.#directory.path}${sortKey(number)}.json` };
  }

  async #readNewest(names: readonly StoredVersion[]): Promise<Content | undefined> {
    for (const { path } of names.slice(-2).toReversed()) {
      const bytes = await this.#objects.read(path);
      try {
        const content = bytes && this.#validate(JSON.parse(decodeUtf8(bytes)) as Content);
        if (content !== undefined) return content;
      } catch {
        // Fall back to the previous version, which may be intact.
      }
    }
    return undefined;
  }
}
