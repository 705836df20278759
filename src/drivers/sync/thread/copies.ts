/**
 * Chooses the replica that the application reads: the node's replica if the node runs in this process, and otherwise a
 * mirror. A database is mirrored only if it is used often or in transactions, because for a few reads it is faster to
 * send requests.
 */

import type { Client } from '../../../client/index.ts';
import type { Timer } from '../../../base/host/index.ts';
import type { Node } from '../../../node/index.ts';
import { PAGE_SIZE } from '../../../core/pages/index.ts';
import { Mirror, type CopySource } from './mirror.ts';
import { NodeCopy } from './node-copy.ts';
import type { OwnCopy } from './local-replica.ts';

const ENOUGH_CALLS = 20;
/** Each process has its own mirror, so larger databases are mirrored partially. */
const MAX_BYTES = 128 * 2 ** 20;
/** How long to wait before requesting a database again after the node has refused to send it. */
const PAUSE_MS = 2000;
/** How long a mirror is kept after its database is closed. Some applications reopen the database for each request. */
const UNUSED_MS = 60_000;

export interface CopiesAccess extends Omit<CopySource, 'client' | 'maxBytes'> {
  /** The option `engine.cacheBytes`, which also limits each mirror. */
  readonly cacheBytes?: number | undefined;
  connect(database: string, options: { readonly maxConnections: number }): Promise<Client>;
}

export class Copies {
  readonly #access: CopiesAccess;
  readonly #clock: CopiesAccess['clock'];
  #ofNode: NodeCopy | undefined = undefined;
  readonly #followed = new Map<string, Mirror>();
  readonly #calls = new Map<string, number>();
  /** Databases that the node has refused to send. */
  readonly #refused = new Set<string>();
  /** Timers that drop the mirrors of closed databases. */
  readonly #expiries = new Map<string, Timer>();
  /** All mirrors share this client, because they outlive the open databases and their clients. */
  #client: Promise<Client> | undefined = undefined;
  readonly #lost: () => void;
  #isClosed = false;

  /** `lost` is called when a mirror fails to start or closes: the process that runs the node may have exited. */
  constructor(access: CopiesAccess, lost: () => void) {
    this.#access = access;
    this.#clock = access.clock;
    this.#lost = lost;
  }

  /** Must be called when the node runs in this process. `database` can be any open database. */
  nodeIsHere(node: Node, database: string): void {
    this.#ofNode ??= new NodeCopy(node, this.#clock, database);
    for (const copy of this.#followed.values()) void copy.close();
  }

  of(database: string): OwnCopy | undefined {
    return this.#ofNode ?? this.#followed.get(database);
  }

  /** Marks all mirrors as behind until they have applied everything committed so far. */
  refresh(limitMs: number): void {
    for (const copy of this.#followed.values()) void copy.catchUp(this.#clock.monotonicMs() + limitMs, undefined);
  }

  /** Must be called for each call in a secondary process. */
  used(database: string): void {
    this.#expiries.get(database)?.cancel();
    this.#expiries.delete(database);
    const calls = (this.#calls.get(database) ?? 0) + 1;
    this.#calls.set(database, calls);
    if (calls >= ENOUGH_CALLS) this.#follow(database);
  }

  /** Must be called when the application has closed its last connection to a database. */
  unused(database: string): void {
    if (!this.#calls.has(database)) return;
    const expire = (): void => {
      this.#expiries.delete(database);
      this.#calls.delete(database);
      void this.#followed.get(database)?.close();
    };
    this.#expiries.get(database)?.cancel();
    this.#expiries.set(database, this.#clock.setTimer(UNUSED_MS, expire));
  }

  /**
   * Waits until the mirror is ready or has failed. After `endMs` on the monotonic clock, also gives up if the node
   * stops sending. Resolves with true if the node refused to send the database.
   */
  async need(database: string, endMs: number): Promise<boolean> {
    this.#follow(database);
    await this.#followed.get(database)?.arrival(endMs);
    return this.#refused.has(database);
  }

  #follow(database: string): void {
    if (this.#ofNode !== undefined || this.#followed.has(database) || this.#refused.has(database)) return;
    const access = this.#access;
    const maxPages = Math.floor(Math.min(MAX_BYTES, access.cacheBytes ?? Infinity) / PAGE_SIZE);
    const source: CopySource = {
      clock: this.#clock,
      maxBytes: Math.max(1, maxPages) * PAGE_SIZE,
      follow: (wanted, receiver) => access.follow(wanted, receiver),
      client: () => this.#clientFor(database),
    };
    const copy = new Mirror(source, () => {
      this.#followed.delete(database);
      if (!this.#isClosed) this.#lost();
      if (!copy.isRefused) return;
      this.#refused.add(database);
      this.#clock.setTimer(PAUSE_MS, () => this.#refused.delete(database), true);
    });
    this.#followed.set(database, copy);
    void copy.follow(database);
  }

  #clientFor(database: string): Promise<Client> {
    this.#client ??= this.#access.connect(database, { maxConnections: 2 }).catch((error: unknown) => {
      this.#client = undefined;
      throw error;
    });
    return this.#client;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([this.#ofNode?.close(), ...[...this.#followed.values()].map(copy => copy.close())]);
    await (await this.#client?.catch(() => undefined))?.close({ timeoutMs: 0 });
  }
}
