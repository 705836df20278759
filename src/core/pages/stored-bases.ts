/** Maps each version of a database to its base: the stored version that holds its cold pages. Retains the bases' slots. */

import type { PagePool } from './page-pool.ts';
import type { StoredVersion } from './stored-version.ts';

interface Base {
  /** The version that `stored` is a complete copy of, or 0. `stored` also serves later versions, up to the next base. */
  readonly from: number;
  readonly stored: StoredVersion;
}

export class StoredBases {
  readonly #pool: PagePool;
  /** The bases in ascending order of `from`. */
  #bases: Base[] = [];

  constructor(pool: PagePool, first: StoredVersion) {
    this.#pool = pool;
    this.add(0, first);
  }

  get count(): number {
    return this.#bases.length;
  }

  at(version: number): Base {
    const bases = this.#bases;
    let position = bases.length - 1;
    while (bases[position]!.from > version) position--;
    return bases[position]!;
  }

  /** Adds the complete copy of a version. It replaces an earlier copy of the same version. */
  add(version: number, stored: StoredVersion): void {
    if (stored.size > 0) this.#pool.file!.slots.retain(stored);
    this.keepOnly(from => from !== version);
    this.#bases.splice(this.#bases.findLastIndex(({ from }) => from < version) + 1, 0, { from: version, stored });
  }

  /** Releases the bases for which `isNeeded` returns false. A base serves the versions from `from` to before `end`. */
  keepOnly(isNeeded: (from: number, end: number) => boolean): void {
    this.#bases = this.#bases.filter(({ from, stored }, i, all) => {
      if (isNeeded(from, all[i + 1]?.from ?? Infinity)) return true;
      if (stored.size > 0) this.#pool.file!.slots.release(stored);
      return false;
    });
  }
}
