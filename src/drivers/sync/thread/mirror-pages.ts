/**
 * The pages of a mirror, and the application's connections that read them. A mirror holds the whole database until the
 * node sends a partial update. From then on it is a cache (design rules, "Partial mirrors").
 */

import type { ThreadHost, Timer } from '../../../base/host/index.ts';
import type { MessagePort } from '../../../base/host/mailbox.ts';
import { ChangeHub } from '../../../core/engine/local.ts';
import {
  iteratePackedPages,
  PagePool,
  PageStore,
  SharedPageTable,
  PartialMirrorTable,
  unpackPages,
  type HeldVersion,
  type TableNotice,
  type WriteSet,
} from '../../../core/pages/index.ts';
import type { MirrorUpdate } from './mirror-stream.ts';

/** How long to wait for a page before giving up on the node, which may be hung. */
const FETCH_TIMEOUT_MS = 5000;
const MAX_READ_AHEAD_PAGES = 64;
/** Page requests at most this far apart still count as a sequential scan, because a scan skips pages of other b-trees. */
const MAX_SCAN_GAP_PAGES = 8;

export interface PageSupplier {
  readonly clock: ThreadHost['clock'];
  /** The cache size of a partial mirror. */
  readonly maxBytes: number;
  /** Requests consecutive pages from the node. */
  fetch(page: number, count: number): void;
  /** Called if the node does not respond in time. */
  onStall(): void;
}

class FullMirror {
  readonly store = new PageStore(new PagePool());
  readonly #changes = new ChangeHub(this.store);
  readonly table: SharedPageTable;
  /** The pages received so far for an update that is still incomplete. */
  #pendingPages: WriteSet | undefined = undefined;

  constructor(post: (notice: TableNotice) => void) {
    this.table = new SharedPageTable(this.store, post);
    this.#changes.listen({ committed: ({ batch }) => this.table.publishCommit(batch) });
  }

  applyUpdate({ size, isLast, hasNewSchema, pages }: MirrorUpdate): void {
    const set = (this.#pendingPages ??= this.store.begin());
    unpackPages(pages, set);
    if (!isLast) return;
    this.#pendingPages = undefined;
    if (hasNewSchema) this.table.invalidateSchema();
    set.truncate(size);
    if (set.pageCount > 0) this.#changes.apply(set);
  }
}

export class MirrorPages {
  readonly #supplier: PageSupplier;
  readonly #ports = new Set<MessagePort>();
  readonly #postNotice = (notice: TableNotice): void => {
    for (const port of this.#ports) port.postMessage(notice);
  };
  #fullMirror: FullMirror | undefined = new FullMirror(this.#postNotice);
  #table: SharedPageTable | PartialMirrorTable = this.#fullMirror!.table;
  /** The page that the application's thread is blocked on. */
  #awaitedPage: { readonly page: number; readonly timer: Timer } | undefined = undefined;
  #lastFetch = { end: 0, count: 1 };

  constructor(supplier: PageSupplier) {
    this.#supplier = supplier;
  }

  applyUpdate(update: MirrorUpdate): void {
    if (update.changed === undefined) this.#fullMirror!.applyUpdate(update);
    else this.#applyPartial(update, update.changed);
  }

  #applyPartial({ size, hasNewSchema, pages }: MirrorUpdate, changed: readonly number[] | 'all'): void {
    const old = this.#table;
    const table =
      old instanceof PartialMirrorTable
        ? old
        : new PartialMirrorTable(this.#postNotice, this.#supplier.maxBytes, old.newest.table);
    table.publishChange(hasNewSchema ? 'all' : changed, size);
    if (old instanceof SharedPageTable) old.abandon();
    this.#table = table;
    this.#fullMirror = undefined;
    const missing = this.#awaitedPage;
    let hasArrived = missing !== undefined && missing.page > size;
    for (const [page, content] of iteratePackedPages(pages)) {
      table.fill(page, content);
      hasArrived ||= page === missing?.page;
    }
    if (!hasArrived) return;
    missing!.timer.cancel();
    this.#awaitedPage = undefined;
    table.wakeReader();
  }

  /** Requests a page for the application's thread. The number of pages read ahead doubles during a scan. */
  #fetch(page: number): void {
    const supplier = this.#supplier;
    const { end, count: lastCount } = this.#lastFetch;
    const isScan = page >= end && page < end + MAX_SCAN_GAP_PAGES;
    const count = isScan ? Math.min(2 * lastCount, MAX_READ_AHEAD_PAGES) : 1;
    this.#lastFetch = { end: page + count, count };
    this.#awaitedPage?.timer.cancel();
    this.#awaitedPage = { page, timer: supplier.clock.setTimer(FETCH_TIMEOUT_MS, () => supplier.onStall()) };
    supplier.fetch(page, count);
  }

  share(port: MessagePort): void {
    this.#ports.add(port);
    port.on('close', () => this.#ports.delete(port));
    port.on('message', page => this.#ports.has(port) && this.#fetch(page as number));
    port.postMessage(this.#table.initialNotice);
  }

  /** Keeps the newest version readable until `release`. Returns undefined if no connection is reading. */
  pinNewest(): (HeldVersion & { readonly release: () => void }) | undefined {
    if (this.#ports.size === 0) return undefined;
    // Only a full mirror needs a pin. Readers of a partial mirror copy a cached page and then verify the copy.
    const store = this.#fullMirror?.store;
    const pin = store?.pin(store.committed);
    return { ...this.#table.newest, release: () => pin && store!.unpin(pin) };
  }

  close(): void {
    this.#awaitedPage?.timer.cancel();
    this.#table.close();
    for (const port of this.#ports) port.close();
    this.#ports.clear();
  }
}
