/**
 * A mirror of one database in a secondary process, such as a second worker on the same machine. The process that runs
 * the node streams the database and every change to it, so reads and transactions work the same in both processes.
 */

import type { Client } from '../../client/index.ts';
import type { CopiedPages, CopyReceiver, CopyStream } from '../../client/internal.ts';
import { Changes, SharedReaders } from '../../engine/local.ts';
import type { ThreadHost } from '../../host/index.ts';
import { mailTo, type MessagePort } from '../../host/mailbox.ts';
import { AppliedIndex } from '../../lib/applied-index.ts';
import { parseToken } from '../../lib/read-token.ts';
import { PagePool, PageStore, unpackPages, type WriteSet } from '../../pages/index.ts';
import type { OwnCopy } from './local-replica.ts';

/** A node that is silent for this long may be frozen. */
const SILENCE_MS = 1000;

interface Wanted {
  readonly database: string;
  readonly maxBytes: number;
}

export interface CopySource {
  readonly clock: ThreadHost['clock'];
  /** Subscribes to the database at the node on this machine. Rejects if that node is unreachable. */
  follow(wanted: Wanted, receiver: CopyReceiver): Promise<CopyStream>;
  /** Returns a client for requests to the leader. */
  client(): Promise<Client>;
}

export class Mirror implements OwnCopy {
  isBehind = true;
  member: bigint | undefined = undefined;
  readonly #clock: ThreadHost['clock'];
  readonly #source: CopySource;
  #stream: CopyStream | undefined = undefined;
  readonly #store = new PageStore(new PagePool());
  readonly #changes = new Changes(this.#store);
  readonly #readers = new SharedReaders(this.#store, this.#changes, () => {});
  /** The pages received so far for an update that is still incomplete. */
  #arriving: WriteSet | undefined = undefined;
  /** The last log index that the mirror has applied, or 0 until the initial transfer is complete. */
  #index = 0;
  readonly #applied: AppliedIndex;
  /** Counts the messages received from the node. */
  #messages = 0;
  /** Counts calls of `catchUp`. Only the latest call may mark the mirror as up to date. */
  #catchUps = 0;
  isCatchingUp = false;
  /** The index of a wait that timed out. It is kept until the mirror has applied it. */
  #missed = 0;
  /** The node refused to send the database: it is too large, or the client has no read permission. */
  isRefused = false;
  readonly #ended: () => void;
  #isClosed = false;

  /** `ended` is called once, when the mirror fails to start or closes. */
  constructor(source: CopySource, ended: () => void) {
    this.#clock = source.clock;
    this.#source = source;
    this.#applied = new AppliedIndex(source.clock, () => (this.#isClosed ? 0 : this.#index));
    this.#ended = ended;
  }

  /** Starts mirroring a database, unless it is larger than `maxBytes`. */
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
    // Some calls may already be waiting for an index.
    const { wanted: index } = this.#applied;
    if (index > 0) this.#stream.want(index);
  }

  #take({ member, index, size, isLast, hasNewSchema, pages }: CopiedPages): void {
    if (this.#isClosed) return;
    this.#messages++;
    const set = (this.#arriving ??= this.#store.begin());
    unpackPages(pages, set);
    if (!isLast) return;
    this.#arriving = undefined;
    if (hasNewSchema) this.#changes.forgetSchema();
    set.truncate(size);
    if (set.pageCount > 0) this.#changes.apply(set);
    this.member = member;
    this.#index = index;
    this.#applied.advanced();
  }

  /**
   * Resolves when the initial transfer completes or fails. After `endMs`, it also resolves if the node has stopped
   * sending.
   */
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
    if (!isReached && this.#index >= this.#missed) this.#missed = needed ?? 0;
    if (number !== this.#catchUps) return;
    this.isBehind = !isReached;
    this.isCatchingUp = false;
  }

  async isStalled(): Promise<boolean> {
    return this.#index < this.#missed;
  }

  async #committedIndex(timeoutMs: number): Promise<number | undefined> {
    try {
      return parseToken(await (await this.#source.client()).token({ timeoutMs }))?.index;
    } catch {
      return undefined;
    }
  }

  /** Resolves with true if the mirror applies `index` within the timeout. */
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
