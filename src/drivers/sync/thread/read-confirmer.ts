/**
 * Confirms that a replica has every acknowledged write, so that the application can read it in its own thread (design
 * rules, "Confirmed reads").
 */

import { sleep, type ThreadHost } from '../../../base/host/index.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import { maySucceedLater } from '../../../base/lib/retryable.ts';
import type { Client } from '../../../client/index.ts';
import { isBusy, type LeaderSession } from '../../../client/internal.ts';
import type { Node } from '../../../node/index.ts';
import type { ReplicaState } from '../replicated/messages.ts';
import type { DriverReplica } from './driver-replica.ts';
import type { ReplicaSource } from './replicas.ts';
import { REPORT_WAIT_AFTER_MS, type SessionHost } from './session.ts';
import { requestReadIndex } from './shipped-transactions.ts';
import { PLACEHOLDER_DATABASE } from '../replicated/options.ts';

/** The timeout of the first request. A hung leader causes no socket error, so each retry looks for the leader again. */
const FIRST_ATTEMPT_MS = 1000;
const RETRY_MS = 50;
const LEADER_LOOKUP_TIMEOUT_MS = 2000;
/** How long a read waits for the replica if the leader could serve it instead. */
const MAX_LAG_MS = 100;

const KNOWN_OUTAGE_REASON = 'no leader has responded since an earlier call timed out';

/** The error for a call that needs the leader, and was not sent. */
export const knownOutageError = (): DqliteError =>
  new DqliteError('NO_LEADER', KNOWN_OUTAGE_REASON, {
    hint: 'retry after a delay, when a majority of the voters is reachable',
    committed: false,
  });

const isTransient = (error: unknown): boolean =>
  (error instanceof DqliteError && isBusy(error)) || maySucceedLater(error);

const noLeaderError = (reason: string): DqliteError =>
  new DqliteError('NO_LEADER', `cannot confirm that this read would see the latest writes: ${reason}`, {
    hint: "retry when a majority of the voters is reachable, or accept stale data with reads: 'local'",
    committed: false,
  });

export interface ConfirmerHost extends Pick<ReplicaSource, 'connect' | 'tryStartNode'>, Pick<SessionHost, 'report'> {
  readonly clock: ThreadHost['clock'];
  /** Returns undefined if the node runs in another process or thread. */
  node(): Node | undefined;
}

export interface ConfirmRequest {
  /** Returns the database's replica. It changes if a mirror closes, or if this process takes over the node. */
  replica(): DriverReplica | undefined;
  /** How long the read waits for a leader. */
  readonly waitMs: number;
  /** Whether the leader cannot run the read, which then waits for the replica for all of `waitMs`. */
  readonly needsReplica: boolean;
}

interface Outage {
  /** How long a call has waited in vain. A call that is prepared to wait longer still does. */
  readonly waitedMs: number;
  /** This thread's node at that time. A takeover may have ended the outage. */
  readonly node: Node | undefined;
}

export class ReadConfirmer {
  readonly #host: ConfirmerHost;
  /** Not a session's connection: there, the request would hang behind an unread cursor, and a timeout would lose its state. */
  #client: Promise<Client> | undefined = undefined;
  #outage: Outage | undefined = undefined;
  #isProbing = false;

  constructor(host: ConfirmerHost) {
    this.#host = host;
  }

  /** Resolves with `current` once the replica has all writes that were acknowledged before this call. Rejects with DqliteError. */
  async confirm(request: ConfirmRequest): Promise<ReplicaState> {
    const { clock } = this.#host;
    const { waitMs, needsReplica } = request;
    const endMs = clock.monotonicMs() + waitMs;
    if (this.isKnownOutage(waitMs)) throw noLeaderError(KNOWN_OUTAGE_REASON);
    const replica = request.replica();
    if (replica?.member === undefined) return 'unavailable';
    const { freshness } = replica;
    if (!needsReplica && ((await freshness.isStalled('read')) || (await freshness.isStalled('catchUp'))))
      return 'lagging';
    const index = await this.#readIndex(replica.member, waitMs);
    if (typeof index !== 'number') return index;
    const leftMs = needsReplica ? Math.ceil(endMs - clock.monotonicMs()) : 0;
    const isReached = await freshness.waitAs('read', index, Math.max(leftMs, MAX_LAG_MS));
    if (request.replica() !== replica) return 'unavailable';
    return isReached ? 'current' : 'lagging';
  }

  /** Returns the index that `member` must apply, or why the leader must serve the read. */
  async #readIndex(member: bigint, waitMs: number): Promise<number | 'unavailable' | 'lagging'> {
    const { clock } = this.#host;
    const startMs = clock.monotonicMs();
    // C dqlite never responds to READINDEX.
    const ask = async (session: LeaderSession): Promise<number | undefined> =>
      session.isDqliteNode ? requestReadIndex(session, member) : undefined;
    let isReported = false;
    for (let waitedMs = 0; ;) {
      // Each timeout is as long as the wait so far, so that a slow leader can still respond.
      const timeoutMs = Math.ceil(Math.min(Math.max(FIRST_ATTEMPT_MS, waitedMs), waitMs - waitedMs));
      try {
        return (await (await this.#connect()).askLeader(ask, { timeoutMs })) ?? 'unavailable';
      } catch (error) {
        if (!isTransient(error)) throw error;
        await sleep(clock, RETRY_MS, true);
        waitedMs = clock.monotonicMs() - startMs;
        if (waitedMs >= waitMs) {
          // A large commit to any database delays READINDEX, which is no outage.
          if (await this.#hasLeader()) return 'lagging';
          throw noLeaderError(`no leader responded within ${waitMs} ms (${messageOf(error)})`);
        }
        if (isReported || waitedMs < REPORT_WAIT_AFTER_MS) continue;
        this.#host.report?.(`dqlite-node is waiting up to ${waitMs / 1000} s for a leader: ${messageOf(error)}`);
        isReported = true;
      }
    }
  }

  #connect(): Promise<Client> {
    const options = { acquireTimeoutMs: LEADER_LOOKUP_TIMEOUT_MS, maxConnections: 2 };
    this.#client ??= this.#host.connect(PLACEHOLDER_DATABASE, options).catch((error: unknown) => {
      this.#client = undefined;
      throw error;
    });
    return this.#client;
  }

  /** Rejects if waiting cannot help, for example because the cluster was replaced. */
  async #hasLeader(): Promise<boolean> {
    try {
      await (await this.#connect()).cluster.leader({ timeoutMs: LEADER_LOOKUP_TIMEOUT_MS });
      return true;
    } catch (error) {
      if (isTransient(error)) return false;
      throw error;
    }
  }

  /** Whether a call has waited for at least `waitMs` in vain, and no leader has been found since. */
  isKnownOutage(waitMs: number): boolean {
    const outage = this.#outage;
    return outage !== undefined && waitMs <= outage.waitedMs && outage.node === this.#host.node();
  }

  /** Makes calls fail immediately until a leader is found, because each wait would block the application's event loop. */
  beginOutage(waitedMs: number): void {
    this.#outage = { waitedMs: Math.max(waitedMs, this.#outage?.waitedMs ?? 0), node: this.#host.node() };
    if (!this.#isProbing) void this.#probe();
  }

  endOutage(): void {
    this.#outage = undefined;
  }

  async #probe(): Promise<void> {
    this.#isProbing = true;
    while (this.#outage !== undefined) {
      // The process that ran the node may have exited.
      await this.#host.tryStartNode();
      // A permanent error ends the outage too, so that the next read reports that error.
      if (await this.#hasLeader().catch(() => true)) this.endOutage();
      else await sleep(this.#host.clock, RETRY_MS);
    }
    this.#isProbing = false;
  }

  async close(): Promise<void> {
    this.endOutage();
    await (await this.#client?.catch(() => undefined))?.close({ timeoutMs: 0 });
  }
}
