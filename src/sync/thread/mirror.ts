/**
 * The copy of one database in a process without a node, such as a second worker on the same machine. The process that has
 * the node sends the database and each change of it, so reads and transactions run here as they do there.
 */

import type { Client } from '../../client/index.ts';
import type { CopiedPages, CopyReceiver, CopyStream } from '../../client/internal.ts';
import { Changes, SharedReaders } from '../../engine/local.ts';
import type { ThreadHost } from '../../host/index.ts';
import { mailTo, type MessagePort } from '../../host/mailbox.ts';
import { AppliedIndex } from '../../lib/applied-index.ts';
import { uint32At } from '../../lib/bytes.ts';
import { parseToken } from '../../lib/read-token.ts';
import { LOCK_BYTE_PAGE, PAGE_SIZE, PageSlabs, PageStore, type WriteSet } from '../../pages/index.ts';
import type { OwnCopy } from './local-replica.ts';

/** A node that sends nothing for so long may be frozen. */
const SILENCE_MS = 1000;

interface Wanted {
  readonly database: string;
  readonly maxBytes: number;
}

export interface CopySource {
  readonly clock: ThreadHost['clock'];
  /** Asks the node of this machine for a copy. Rejects if that node cannot be reached. */
  follow(wanted: Wanted, receiver: CopyReceiver): Promise<CopyStream>;
  /** Returns a client for questions to the leader. */
  client(): Promise<Client>;
}

export class Mirror implements OwnCopy {
  isBehind = true;
  member: bigint | undefined = undefined;
  readonly #clock: ThreadHost['clock'];
  readonly #source: CopySource;
  #stream: CopyStream | undefined = undefined;
  readonly #store = new PageStore(new PageSlabs());
  readonly #changes = new Changes(this.#store);
  readonly #readers = new SharedReaders(this.#store, this.#changes, () => {});
  /** The pages that have arrived since the last complete state. */
  #arriving: WriteSet | undefined = undefined;
  /** The copy has the state after this entry of the log; 0: it is not complete yet. */
  #index = 0;
  readonly #applied: AppliedIndex;
  /** Counts the messages of the node. */
  #messages = 0;
  /** Counts calls of `catchUp`. Only the last one knows whether the copy has everything. */
  #catchUps = 0;
  isCatchingUp = false;
  /** The database is too large, or may not be read. */
  isRefused = false;
  readonly #ended: () => void;
  #isClosed = false;

  /** `ended` is called once, when there is no copy, or none any more. */
  constructor(source: CopySource, ended: () => void) {
    this.#clock = source.clock;
    this.#source = source;
    this.#applied = new AppliedIndex(source.clock, () => (this.#isClosed ? 0 : this.#index));
    this.#ended = ended;
  }

  /** Asks the node of this machine for a copy of a database with at most `maxBytes`. */
  async follow(wanted: Wanted): Promise<void> {
    const receiver = {
      copied: (pages: CopiedPages) => this.#take(pages),
      refused: () => (this.isRefused = true),
      ended: () => void this.close(),
    };
    try {
      this.#stream = await this.#source.follow(wanted, receiver);
    } catch {
      return this.close();
    }
    if (this.#isClosed) return this.#stream.close();
    // Calls may wait already.
    const { wanted: index } = this.#applied;
    if (index > 0) this.#stream.want(index);
  }

  #take({ member, index, size, isLast, hasNewSchema, pages }: CopiedPages): void {
    if (this.#isClosed) return;
    this.#messages++;
    const { slabs } = this.#store;
    const set = (this.#arriving ??= this.#store.begin());
    for (let start = 0; start < pages.length; start += 8 + PAGE_SIZE) {
      const page = uint32At(pages, start);
      if (page === LOCK_BYTE_PAGE) continue;
      slabs.view(set.write(page)).set(pages.subarray(start + 8, start + 8 + PAGE_SIZE));
    }
    if (!isLast) return;
    this.#arriving = undefined;
    if (hasNewSchema) this.#changes.forgetSchema();
    set.truncate(size);
    if (set.pageCount > 0) this.#changes.apply(set);
    this.member = member;
    this.#index = index;
    this.#applied.advanced();
  }

  /** Resolves when the whole database is here, if it does not come, or if the node has stopped sending after `endMs`. */
  async arrival(endMs: number): Promise<void> {
    let messages = -1;
    while (!this.#isClosed && this.#index === 0 && (this.#messages > messages || this.#clock.monotonicMs() < endMs)) {
      messages = this.#messages;
      await this.#reach(1, SILENCE_MS);
    }
  }

  async catchUp(endMs: number, index: number | undefined): Promise<void> {
    const number = ++this.#catchUps;
    this.isBehind = true;
    this.isCatchingUp = true;
    const leftMs = (): number => Math.max(1, Math.ceil(endMs - this.#clock.monotonicMs()));
    const needed = index ?? (await this.#committedIndex(leftMs()));
    const isReached = needed !== undefined && (await this.#reach(needed, leftMs()));
    if (number !== this.#catchUps) return;
    this.isBehind = !isReached;
    this.isCatchingUp = false;
  }

  async #committedIndex(timeoutMs: number): Promise<number | undefined> {
    try {
      return parseToken(await (await this.#source.client()).token({ timeoutMs }))?.index;
    } catch {
      return undefined;
    }
  }

  /** Resolves with whether the copy has an entry. */
  #reach(index: number, timeoutMs: number): Promise<boolean> {
    const needed = Math.max(1, index);
    if (needed > this.#index && !this.#isClosed) this.#stream?.want(needed);
    return new Promise(resolve => this.#applied.wait(needed, this.#isClosed ? 0 : timeoutMs, resolve));
  }

  share(_database: string, port: MessagePort): void {
    if (this.#isClosed || this.#index === 0) return port.close();
    const end = mailTo(port, () => this.#readers.remove(end));
    this.#readers.add(end);
  }

  hold(): ReturnType<OwnCopy['hold']> {
    const { newest } = this.#readers;
    if (newest === undefined) return undefined;
    const mark = this.#store.pin(this.#store.committed);
    return { ...newest, index: this.#index, release: () => this.#store.unpin(mark) };
  }

  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.isBehind = true;
    this.#readers.close();
    this.#applied.close();
    this.#stream?.close();
    this.#ended();
  }
}
