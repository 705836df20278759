/**
 * A mirror of one database in a secondary process, such as a second worker on the same machine. The process that runs
 * the node streams the database and every change to it, so reads and transactions work the same in both processes.
 */

import type { ThreadHost } from '../../../base/host/index.ts';
import type { MessagePort } from '../../../base/host/mailbox.ts';
import { AppliedIndexWaiters } from '../../../base/lib/applied-index.ts';
import { PAGE_SIZE } from '../../../base/lib/bytes.ts';
import type { Client } from '../../../client/index.ts';
import { parseToken } from '../../../protocol/read-token.ts';
import type { DriverReplica } from './driver-replica.ts';
import { Freshness } from './freshness.ts';
import { MirrorPages } from './mirror-pages.ts';
import type { MirrorUpdate, MirrorReceiver, MirrorStream, MirrorRequest } from './mirror-stream.ts';

/** If the node sends nothing for this long, it may be hung. */
const STALL_TIMEOUT_MS = 1000;

export interface MirrorSource {
  readonly clock: ThreadHost['clock'];
  /** The memory limit for the pages of one mirror. A multiple of the page size. */
  readonly maxBytes: number;
  /** Receives the memory that the mirror's pages can take after an update. */
  onResize?(bytes: number): void;
  /** Subscribes to the database at the node on this machine. Rejects if that node is unreachable. */
  follow(request: MirrorRequest, receiver: MirrorReceiver): Promise<MirrorStream>;
  /** Returns a client for requests to the leader. */
  client(): Promise<Client>;
}

export class Mirror implements DriverReplica {
  readonly freshness: Freshness = new Freshness(this, () => this.#clock.monotonicMs());
  member: bigint | undefined = undefined;
  readonly #clock: ThreadHost['clock'];
  readonly #source: MirrorSource;
  #stream: MirrorStream | undefined = undefined;
  readonly #pages: MirrorPages;
  /** The last log index that the mirror has applied, or 0 until the initial transfer is complete. */
  #appliedIndex = 0;
  readonly #appliedWaiters: AppliedIndexWaiters;
  #updateCount = 0;
  /** Whether the node rejected the mirror, for example because the client has no read permission. */
  isRejected = false;
  readonly #onEnded: () => void;
  #pinCount = 0;
  #isClosed = false;

  /** `onEnded` is called once, when the mirror fails to start or closes. */
  constructor(source: MirrorSource, onEnded: () => void) {
    this.#clock = source.clock;
    this.#source = source;
    this.#appliedWaiters = new AppliedIndexWaiters(source.clock, () => (this.#isClosed ? 0 : this.#appliedIndex));
    this.#onEnded = onEnded;
    this.#pages = new MirrorPages({
      clock: source.clock,
      maxBytes: source.maxBytes,
      fetch: (page, count) => this.#stream!.fetch(page, count),
      onStall: () => void this.close(),
    });
  }

  async subscribe(database: string): Promise<void> {
    const request = { database, maxBytes: this.#source.maxBytes };
    const receiver = {
      onUpdate: (pages: MirrorUpdate) => this.#applyUpdate(pages),
      onRejected: () => (this.isRejected = true),
      onEnd: () => void this.close(),
    };
    try {
      this.#stream = await this.#source.follow(request, receiver);
    } catch {
      return this.close();
    }
    if (this.#isClosed) return this.#stream.close();
    // Request an update for calls that started to wait for an index before the stream was open.
    const { highestAwaited: index } = this.#appliedWaiters;
    if (index > 0) this.#stream.requestUpdateAt(index);
  }

  #applyUpdate(update: MirrorUpdate): void {
    if (this.#isClosed) return;
    this.#updateCount++;
    this.#pages.applyUpdate(update);
    this.#source.onResize?.(Math.min(update.size * PAGE_SIZE, this.#source.maxBytes));
    if (!update.isLast) return;
    this.member = update.member;
    this.#appliedIndex = update.index;
    this.#appliedWaiters.notifyAdvanced();
  }

  /** Resolves when the initial transfer completes or fails. After `endMs`, it also resolves if the node has stopped sending. */
  async waitForInitialCopy(endMs: number): Promise<void> {
    let seen = -1;
    while (
      !this.#isClosed &&
      this.#appliedIndex === 0 &&
      (this.#updateCount > seen || this.#clock.monotonicMs() < endMs)
    ) {
      seen = this.#updateCount;
      await this.waitForIndex(1, STALL_TIMEOUT_MS);
    }
  }

  get appliedIndex(): number {
    return this.#isClosed || this.#appliedIndex === 0 ? -1 : this.#appliedIndex;
  }

  async requestCommitIndex(endMs: number): Promise<number | undefined> {
    const timeoutMs = Math.max(1, Math.ceil(endMs - this.#clock.monotonicMs()));
    try {
      return parseToken(await (await this.#source.client()).token({ timeoutMs }))?.index;
    } catch {
      return undefined;
    }
  }

  waitForIndex(index: number, timeoutMs: number): Promise<boolean> {
    const needed = Math.max(1, index);
    if (needed > this.#appliedIndex && !this.#isClosed) {
      // A request replaces the previous one, which a concurrent call may still be waiting for.
      this.#stream?.requestUpdateAt(Math.max(needed, this.#appliedWaiters.highestAwaited));
    }
    return new Promise(resolve => this.#appliedWaiters.wait(needed, this.#isClosed ? 0 : timeoutMs, resolve));
  }

  share(_database: string, port: MessagePort): void {
    if (this.#isClosed || this.#appliedIndex === 0) return port.close();
    this.#pages.share(port);
  }

  pinNewest(): ReturnType<DriverReplica['pinNewest']> {
    const held = this.#pages.pinNewest();
    if (held === undefined) return undefined;
    this.#pinCount++;
    const release = (): void => {
      this.#pinCount--;
      held.release();
    };
    return { ...held, index: this.#appliedIndex, release };
  }

  /** Whether a transaction is using the mirror. */
  get isPinned(): boolean {
    return this.#pinCount > 0;
  }

  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#pages.close();
    this.#appliedWaiters.close();
    this.#stream?.close();
    this.#onEnded();
  }
}
