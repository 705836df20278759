/**
 * A directory whose object names begin with a log index. Object stores list only in ascending order, so finding the last
 * object, or the one for a given time, requires a search. The search takes a logarithmic number of requests and keeps at
 * most two pages of names in memory.
 */

import type { ObjectStore } from '../../../base/host/types.ts';
import type { LogIndex } from '../../../core/raft/index.ts';
import { sortKey } from '../format/names.ts';

/** The maximum number of names that S3 returns per request. */
const NAMES_PER_PAGE = 1000;

export type StoredObject<Name> = Name & { readonly path: string; readonly size: number };

export interface SortedListingPage<Name> {
  /** Excludes names that the parser does not recognize. */
  readonly items: StoredObject<Name>[];
  /** Where the next page starts; undefined if this is the last one. */
  readonly next: string | undefined;
}

export class SortedListing<Name> {
  readonly path: string;
  readonly #objects: ObjectStore;
  readonly #parse: (name: string) => Name | undefined;

  constructor(objects: ObjectStore, path: string, parse: (name: string) => Name | undefined) {
    this.path = path;
    this.#objects = objects;
    this.#parse = parse;
  }

  /** Lists one page of names. `start` is the lowest index to list, or the `next` of the previous page. */
  async listPage(start: LogIndex | string = 0, limit: number = NAMES_PER_PAGE): Promise<SortedListingPage<Name>> {
    const after = typeof start === 'string' ? start : sortKey(Math.max(0, start));
    const listed = await this.#objects.list(this.path, { after, limit });
    const items = listed.flatMap(({ name, size }) => {
      const parsed = this.#parse(name);
      return parsed === undefined ? [] : [{ ...parsed, path: this.path + name, size }];
    });
    return { items, next: listed.length < limit ? undefined : listed.at(-1)!.name };
  }

  async *pages(start: LogIndex | string = 0): AsyncGenerator<StoredObject<Name>[]> {
    for (let next: LogIndex | string | undefined = start; next !== undefined;) {
      const page: SortedListingPage<Name> = await this.listPage(next);
      yield page.items;
      ({ next } = page);
    }
  }

  /** Lists whole pages from `start`, until a page's last item fails `isWanted`. The result is not filtered. */
  async listFrom(start: LogIndex, isWanted: (item: Name) => boolean = () => true): Promise<StoredObject<Name>[]> {
    const found: StoredObject<Name>[] = [];
    for await (const items of this.pages(start)) {
      found.push(...items);
      if (items.length > 0 && !isWanted(items.at(-1)!)) break;
    }
    return found;
  }

  /** Returns the items around the point where `isBefore` becomes false, including the nearest item on each side. */
  async listAround(isBefore: (item: Name) => boolean, start: LogIndex = 0): Promise<StoredObject<Name>[]> {
    const continues = (page: SortedListingPage<Name>): page is SortedListingPage<Name> & { next: string } =>
      page.next !== undefined && (page.items.length === 0 || isBefore(page.items.at(-1)!));
    let page = await this.listPage(start);
    let earlier: StoredObject<Name>[] = [];
    if (continues(page) && page.items.length > 0) {
      const [first, last] = [this.#logIndexOf(page.items[0]!), this.#logIndexOf(page.items.at(-1)!)];
      const span = Math.max(1, last - first);
      const near = (await this.#search(isBefore, last, span)) - Math.floor(span / 2);
      if (near > last) page = await this.listPage(near);
    }
    while (continues(page)) {
      if (page.items.length > 0) earlier = page.items;
      page = await this.listPage(page.next);
    }
    return [...earlier, ...page.items];
  }

  /** Searches from `start` for where `isBefore` becomes false. Returns a log index at most `span` before that point. */
  async #search(isBefore: (item: Name) => boolean, start: LogIndex, span: number): Promise<LogIndex> {
    let [low, high, step] = [start, Infinity, span];
    while (high - low > span) {
      const probe = high === Infinity ? low + step : low + Math.ceil((high - low) / 2);
      const [item] = probe > Number.MAX_SAFE_INTEGER ? [] : (await this.listPage(probe, 1)).items;
      if (item !== undefined && isBefore(item)) low = this.#logIndexOf(item);
      else high = probe;
      step *= 4;
    }
    return low;
  }

  #logIndexOf({ path }: StoredObject<Name>): LogIndex {
    return Number.parseInt(path.slice(this.path.length), 10);
  }
}
