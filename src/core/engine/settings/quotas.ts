/** A node's parsed copy of the quotas, and the limits that follow from them for each database (design rules, "Quotas"). */

import { formatBytes } from '../../../base/lib/bytes-text.ts';
import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { INTERNAL_PREFIX } from '../../../base/lib/internal-databases.ts';
import { nameMatcher } from '../../../base/lib/name-pattern.ts';
import { PAGE_SIZE, spaceUsage, type PageQuota, type PageStore } from '../../pages/index.ts';
import type { ReplicatedDatabase } from '../database/database.ts';
import type { SystemDatabase } from './system-database.ts';

export interface QuotaRule {
  readonly pattern: string;
  readonly bytes: number;
}

/** Deletes and open transactions may exceed a quota by a quarter, plus 1 MiB. */
const withHeadroom = (pages: number): number => Math.ceil(pages * 1.25) + 256;

export const hasWildcard = (pattern: string): boolean => /[*?]/.test(pattern);

const literalLength = ({ pattern }: QuotaRule): number => pattern.replaceAll(/[*?]/g, '').length;

export class Quotas {
  #rules: readonly QuotaRule[] = [];
  #bytesByName = new Map<string, number>();
  /** The rules with wildcards, most specific first. */
  #wildcards: { readonly matches: (name: string) => boolean; readonly bytes: number }[] = [];
  /** The lowest usage of each database while above its quota. The headroom starts there, so repeated deletes cannot grow it forever. */
  readonly #lowestUsage = new Map<string, number>();

  /** The quotas, sorted by pattern. */
  get rules(): readonly QuotaRule[] {
    return this.#rules;
  }

  set rules(rules: readonly QuotaRule[]) {
    this.#rules = rules;
    const exact = rules.filter(({ pattern }) => !hasWildcard(pattern));
    this.#bytesByName = new Map(exact.map(({ pattern, bytes }) => [pattern, bytes]));
    this.#wildcards = rules
      .filter(({ pattern }) => hasWildcard(pattern))
      .sort((a, b) => literalLength(b) - literalLength(a) || a.bytes - b.bytes)
      .map(({ pattern, bytes }) => ({ matches: nameMatcher(pattern), bytes }));
    for (const [name, pages] of this.#lowestUsage) {
      if (pages * PAGE_SIZE <= (this.bytesOf(name) ?? Infinity)) this.#lowestUsage.delete(name);
    }
  }

  /** Returns the quota of a database, or undefined if it has none. */
  bytesOf(name: string): number | undefined {
    if (name.startsWith(INTERNAL_PREFIX)) return undefined;
    return this.#bytesByName.get(name) ?? this.#wildcards.find(({ matches }) => matches(name))?.bytes;
  }

  /** Makes a database's store report its quota. The VFS asks for every page that it writes, so the result is cached. */
  attach({ name: encodedName, store }: ReplicatedDatabase): void {
    const name = decodeUtf8(encodedName);
    let rules: readonly QuotaRule[] | undefined;
    let bytes: number | undefined;
    let version = 0;
    let quota: PageQuota | undefined;
    store.quota = (): PageQuota | undefined => {
      if (rules !== this.#rules) [rules, bytes, version] = [this.#rules, this.bytesOf(name), 0];
      if (bytes === undefined) return undefined;
      if (version !== store.newest) [version, quota] = [store.newest, this.#limitsOf(name, store, bytes)];
      return quota;
    };
  }

  #limitsOf(name: string, store: PageStore, bytes: number): PageQuota {
    const { size, usedPages } = spaceUsage(store.size, store.firstPage(store.newest));
    const pages = Math.floor(bytes / PAGE_SIZE);
    const lowest = Math.min(usedPages, this.#lowestUsage.get(name) ?? Infinity);
    if (lowest > pages) this.#lowestUsage.set(name, lowest);
    else this.#lowestUsage.delete(name);
    const ceiling = withHeadroom(Math.max(pages, lowest));
    return {
      maxUsedPages: Math.max(pages, usedPages),
      maxUsedPagesAfterDelete: Math.max(ceiling, usedPages),
      maxSize: Math.max(ceiling, size),
      // The message omits the pattern, which could reveal the names of other databases.
      message:
        `the database ${JSON.stringify(name)} would exceed its quota of ${formatBytes(bytes)}: ` +
        'delete data, or ask an administrator to raise the quota',
    };
  }
}

/** Reads the quotas from the permissions database. Throws SqlError. */
export function readQuotas(database: SystemDatabase): QuotaRule[] {
  const rows = database.rowsOf('quotas', 'pattern, bytes', 'pattern');
  return rows.map(([pattern, bytes]) => ({ pattern: pattern!, bytes: Number(bytes) }));
}
