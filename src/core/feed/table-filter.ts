/** The tables that a listener receives. */

import { foldCase, unquote } from '../../base/sql/quote.ts';
import type { DiffTable } from '../row-diff/index.ts';

/** A table need not exist yet, so a name cannot be rejected. It instead also selects what `a, b`, `"a"` or `main.a` means in SQL. */
function spellingsOf(name: string): string[] {
  const meant = name.split(',').map(part => unquote(part.trim().replace(/^main\./i, '')));
  return [name, ...meant].map(foldCase);
}

export class TableFilter {
  /** A canonical string that is equal for equal filters. */
  readonly key: string;
  /** A hash of `key`, which is embedded in feed positions. */
  readonly hash: number;
  /** Whether the filter selects all of the application's tables, in addition to `#names`. */
  readonly #selectsAll: boolean;
  readonly #names: ReadonlySet<string>;

  /** Without `names`, selects all ordinary tables except those that this package creates for itself. */
  static of(names: readonly string[] | undefined): TableFilter {
    return new TableFilter(names === undefined, (names ?? []).flatMap(spellingsOf));
  }

  static union(filters: readonly TableFilter[]): TableFilter {
    return new TableFilter(
      filters.some(filter => filter.#selectsAll),
      filters.flatMap(filter => [...filter.#names]),
    );
  }

  private constructor(selectsAll: boolean, names: readonly string[]) {
    this.#selectsAll = selectsAll;
    this.#names = new Set(names.toSorted());
    this.key = JSON.stringify([selectsAll, ...this.#names]);
    let hash = 0x811c9dc5; // FNV-1a
    for (let i = 0; i < this.key.length; i++) hash = Math.imul(hash ^ this.key.charCodeAt(i), 0x01000193);
    this.hash = hash >>> 0;
  }

  readonly has = ({ name, kind }: DiffTable): boolean =>
    (this.#selectsAll && kind === 'ordinary' && !name.startsWith('dqlite_')) ||
    (this.#names.size > 0 && this.#names.has(foldCase(name)));
}
