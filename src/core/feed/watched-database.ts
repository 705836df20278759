/** A database whose versions are retained, and the filters of its listeners on this node. */

import type { ReplicatedDatabase } from '../engine/index.ts';
import { PageHints } from '../row-diff/index.ts';
import { VersionHistory, type HistoryOwner } from './history.ts';
import { TableFilter } from './table-filter.ts';

export interface FeedListener {
  /** Called when the listener may be able to advance, as after a new version. */
  wake(): void;
}

export class WatchedDatabase {
  readonly history: VersionHistory;
  readonly hints: PageHints = new PageHints();
  /** When the database last had a listener on any node. */
  lastListenerMs = 0;
  /** The state of the request that asks the other members to retain this database's versions. */
  retainRequest: 'none' | 'sent' | 'done' = 'none';
  readonly #listeners = new Set<FeedListener>();
  readonly #filters = new Map<string, { readonly filter: TableFilter; users: number }>();
  #unionFilter: TableFilter | undefined = undefined;

  constructor(database: ReplicatedDatabase, owner: HistoryOwner) {
    this.history = new VersionHistory(database, owner, () => this.wake());
  }

  get hasListeners(): boolean {
    return this.#listeners.size > 0;
  }

  /** The tables that any listener receives. */
  get unionFilter(): TableFilter {
    if (this.#unionFilter !== undefined) return this.#unionFilter;
    const union = TableFilter.union(Array.from(this.#filters.values(), ({ filter }) => filter));
    return (this.#unionFilter = this.#filters.get(union.key)?.filter ?? union);
  }

  wake(): void {
    for (const listener of this.#listeners) listener.wake();
  }

  /** Returns the listener's filter. Listeners of the same tables get the same object. */
  add(listener: FeedListener, tables: readonly string[] | undefined): TableFilter {
    const filter = TableFilter.of(tables);
    const entry = this.#filters.getOrInsert(filter.key, { filter, users: 0 });
    if (entry.users++ === 0) this.#unionFilter = undefined;
    this.#listeners.add(listener);
    return entry.filter;
  }

  remove(listener: FeedListener, { key }: TableFilter): void {
    this.#listeners.delete(listener);
    if (--this.#filters.get(key)!.users > 0) return;
    this.#filters.delete(key);
    this.#unionFilter = undefined;
  }
}
