/**
 * An open database's connection to the leader. The connection is replaced when the leader changes. If the response to a
 * write is lost, the next leader reports whether the write was committed (wire spec sections 3.27 to 3.29; design rules, "Receipts").
 */

import { sleep, type ThreadHost } from '../../../base/host/index.ts';
import { decodeUtf8 } from '../../../base/lib/bytes.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { Client, Reserved } from '../../../client/index.ts';
import { withOutcome, expectKind, isBusy, CollectingCall, ParsedSql, STORED_FORMAT } from '../../../client/internal.ts';
import { nextTag, type AcknowledgedTag } from '../../../client/internal.ts';
import type { ClientCounters } from '../../../core/sqlite/index.ts';
import { FrameParser, outcomeState } from '../../../protocol/wire/index.ts';

/** Renew a tag older than this before a write. Recovery needs all receipts since the tag's index, and snapshots drop old ones. */
const MAX_TAG_AGE_MS = 1000;
const RETRY_MS = 20;
const LEADER_CHECK_INTERVAL_MS = 1000;
/** How long to wait when asking who the leader is. A healthy one responds at once, even if its other threads are busy. */
const LEADER_CHECK_TIMEOUT_MS = 3000;
const LEADER_LOOKUP_TIMEOUT_MS = 1000;

export type LinkHost = Pick<ThreadHost, 'clock' | 'random'>;

export interface LinkOwner {
  /** How long a call waits for a leader. */
  maxWaitMs(): number;
  /** Restores the settings and counters of the previous connection on a new one. */
  prepare(connection: Reserved): Promise<void>;
  onDisconnect(): void;
  /** Called with the result of each search for a leader. */
  onLeaderSearch(isFound: boolean): void;
  /** Called after each write, even a failed one. */
  onProgress(progress: CommitProgress): void;
}

/** The values of `last_insert_rowid()` and `changes()`. */
export type ConnectionCounters = Omit<ClientCounters, 'totalChanges'>;

interface CommitProgress extends ConnectionCounters {
  /** A committed log index, at or after every write acknowledged on this connection. */
  readonly index: number;
}

/** The result of a request that was committed but whose response was lost. */
export interface Receipt extends CommitProgress {
  readonly collected: CollectingCall;
  /** Set if the statement failed. Some of its changes may still have been kept. */
  readonly error: Error | undefined;
  /** The remainder of a script, which has not run. */
  readonly rest: string;
}

interface WriteTag extends AcknowledgedTag {
  /** The monotonic time at which the tag was set. */
  readonly sinceMs: number;
}

interface TagResponse {
  readonly tag: WriteTag;
  readonly progress: CommitProgress;
}

/** Whether the error leaves the connection unusable. */
export const isConnectionLoss = (error: unknown): boolean =>
  !(error instanceof DqliteError) || !['SQLITE', 'USAGE', 'LIMIT'].includes(error.code);

export class LeaderLink {
  client: Client;
  connection: Reserved | undefined = undefined;
  readonly #host: LinkHost;
  readonly #owner: LinkOwner;
  /** The tag of the next write, or undefined if the leader does not support receipts. */
  #tag: WriteTag | undefined = undefined;
  /** How many times the link had to ask a leader for the outcome of a write whose response was lost. */
  lostResponseCount = 0;

  constructor(client: Client, host: LinkHost, owner: LinkOwner) {
    this.client = client;
    this.#host = host;
    this.#owner = owner;
  }

  /**
   * Runs `work` on the connection, opening one if necessary. After `maxWaitMs`, closes the connection if its server no
   * longer responds as the leader, for example because the network drops all packets. A merely slow call is not aborted.
   */
  async call<T>(work: (connection: Reserved) => Promise<T>): Promise<T> {
    const connection = this.connection ?? (await this.#connect());
    const { clock } = this.#host;
    let isDone = false;
    const checkLeader = async (): Promise<void> => {
      const leader = await this.client.cluster.leader({ timeoutMs: LEADER_CHECK_TIMEOUT_MS }).catch(() => undefined);
      if (isDone) return;
      this.#owner.onLeaderSearch(leader !== undefined);
      const { connection: socket } = connection.session;
      if (leader === undefined) abortConnection(connection, 'the leader stopped responding');
      else if (leader.address !== socket.memberAddress)
        abortConnection(connection, `the server did not respond, and ${leader.address} is now the leader`);
      else {
        // Send a probe. If the server has rebooted, it answers with a TCP reset; otherwise the call would hang forever.
        socket.call({ kind: 'leader' }).catch(() => {});
        timer = clock.setTimer(LEADER_CHECK_INTERVAL_MS, checkLeader);
      }
    };
    let timer = clock.setTimer(this.#owner.maxWaitMs(), checkLeader);
    try {
      return await work(connection);
    } finally {
      isDone = true;
      timer.cancel();
    }
  }

  /** Looks briefly for a leader, without waiting for an election. */
  async hasLeader(): Promise<boolean> {
    const leader = await this.client.cluster.leader({ timeoutMs: LEADER_LOOKUP_TIMEOUT_MS }).catch(() => undefined);
    this.#owner.onLeaderSearch(leader !== undefined);
    return leader !== undefined;
  }

  async #connect(): Promise<Reserved> {
    try {
      const connection = (this.connection = await this.client.reserve());
      await this.call(async () => {
        await this.#owner.prepare(connection);
        if (connection.session.isDqliteNode) await this.#renewTag(connection);
      });
      this.#owner.onLeaderSearch(true);
      return connection;
    } catch (error) {
      // A deposed leader accepts the connection, and fails only its setup.
      this.#owner.onLeaderSearch(!isConnectionLoss(error));
      // Otherwise the pool would lend the same connection again.
      if (this.connection !== undefined) abortConnection(this.connection, 'the connection could not be set up');
      await this.disconnect();
      throw asUnsentError(error);
    }
  }

  async disconnect(): Promise<void> {
    const connection = this.connection;
    this.connection = undefined;
    this.#tag = undefined;
    this.#owner.onDisconnect();
    await connection?.release().catch(() => {});
  }

  async #sendTag(connection: Reserved): Promise<TagResponse> {
    const { clock } = this.#host;
    const tag = nextTag(this.#tag, this.#host);
    const progress = expectKind(
      'tagged',
      await connection.session.connection.call({ kind: 'tag', ...tag, scope: undefined }),
    );
    return { tag: { ...tag, since: progress.index, sinceMs: clock.monotonicMs() }, progress };
  }

  async #renewTag(connection: Reserved, sent = this.#sendTag(connection)): Promise<CommitProgress> {
    const { tag, progress } = await sent;
    this.#tag = tag;
    return progress;
  }

  /**
   * Like `call`, for work that sends `sql` and may commit. If the response is lost, resolves with the result of
   * `recover`, or rejects with `committed: false`. The outcome stays unknown only if no leader can report it.
   * `returnsRows` means that the response contains rows instead of counters.
   */
  async write<T>(
    sql: string,
    work: (connection: Reserved) => Promise<T>,
    recover: (receipt: Receipt) => T,
    returnsRows = false,
  ): Promise<T> {
    const tag = await this.#ensureFreshTag();
    if (tag === undefined) return this.call(work);
    let result: T;
    let next: Promise<TagResponse> | undefined;
    // The leader serves requests in order, so the next tag can be pipelined behind the write. That saves a round trip.
    const sendNext = (connection: Reserved): void => {
      next = this.#sendTag(connection);
      next.catch(() => {});
    };
    try {
      result = await this.call(connection =>
        connection.session.pipelineAfter(
          sql,
          () => sendNext(connection),
          () => work(connection),
        ),
      );
    } catch (error) {
      if (error instanceof DqliteError && error.committed === 'unknown') {
        if (isConnectionLoss(error)) return recover(await this.#recoverReceipt(tag, sql, error));
        if (isBusy(error)) return recover(await this.#recoverScriptReceipt(tag, sql, error, next));
      }
      await (isConnectionLoss(error) ? this.disconnect() : this.#advanceTag(next));
      throw error;
    }
    await this.#advanceTag(next);
    if (returnsRows && this.connection === undefined) {
      // This write's counters were in the lost response to the next tag request. Recover them from its receipt.
      const lost = new DqliteError('CONNECTION', 'the connection was lost');
      await this.#recoverReceipt(tag, sql, lost).catch(() => this.disconnect());
    }
    return result;
  }

  /** Finds out how far a script got before it timed out on the write lock. Rejects if nothing was committed. */
  async #recoverScriptReceipt(
    tag: WriteTag,
    sql: string,
    locked: DqliteError,
    next: Promise<TagResponse> | undefined,
  ): Promise<Receipt> {
    const outcome = await this.call(connection => requestOutcome(connection, tag, sql)).catch(
      () => 'forgotten' as const,
    );
    await this.#advanceTag(next);
    if (typeof outcome !== 'string') return outcome;
    throw outcome === 'absent' ? withOutcome(locked, { committed: false }) : locked;
  }

  async #ensureFreshTag(): Promise<WriteTag | undefined> {
    if (this.connection === undefined) await this.#connect();
    else if (this.#tag !== undefined && this.#host.clock.monotonicMs() - this.#tag.sinceMs > MAX_TAG_AGE_MS) {
      await this.call(connection => this.#renewTag(connection)).catch((error: unknown) =>
        Promise.reject(asUnsentError(error)),
      );
    }
    return this.#tag;
  }

  /** Sets the tag for the next write. If that fails, closes the connection, because no two writes may share a tag. */
  async #advanceTag(sent: Promise<TagResponse> | undefined): Promise<void> {
    try {
      this.#owner.onProgress(await this.call(connection => this.#renewTag(connection, sent)));
    } catch {
      await this.disconnect();
    }
  }

  /** Reconnects and fetches the receipt of a write. Rejects if the write was not committed or its outcome is unknown. */
  async #recoverReceipt(tag: WriteTag, sql: string, lost: DqliteError): Promise<Receipt> {
    const { clock } = this.#host;
    // Wait twice as long as usual, because replacing a hung leader takes longer than the normal timeout.
    const endMs = clock.monotonicMs() + 2 * this.#owner.maxWaitMs();
    const ask = async (connection: Reserved): ReturnType<typeof requestOutcome> =>
      connection.session.isDqliteNode ? requestOutcome(connection, tag, sql) : 'forgotten';
    let outcome: Awaited<ReturnType<typeof ask>> | undefined;
    this.lostResponseCount++;
    do {
      if (this.connection !== undefined) abortConnection(this.connection, 'the response to a write was lost');
      await this.disconnect();
      outcome = await this.call(ask).catch(() => sleep(clock, RETRY_MS, true).then(() => undefined));
    } while (outcome === undefined && clock.monotonicMs() < endMs);
    if (outcome === undefined) throw unknownOutcomeError(lost, 'no leader has responded since then');
    if (outcome === 'forgotten')
      throw unknownOutcomeError(lost, 'the current leader has no record of whether the write committed');
    if (outcome === 'absent') throw new DqliteError('CONNECTION', lost.message, { cause: lost, committed: false });
    this.#owner.onProgress(outcome);
    // Send the counters again, because the new connection was opened with their values from before the write.
    await this.call(connection => this.#owner.prepare(connection)).catch(() => this.disconnect());
    return outcome;
  }
}

/**
 * Asks the leader for the outcome of the write that carried `tag`. `absent` means that it was not committed and never will
 * be. `forgotten` means that this leader does not know.
 */
async function requestOutcome(
  { session }: Reserved,
  tag: WriteTag,
  sql: string,
): Promise<Receipt | 'absent' | 'forgotten'> {
  const { state, index, tail, response } = expectKind(
    'outcome',
    await session.connection.call({ kind: 'outcome', ...tag }),
  );
  if (state !== outcomeState.committed) return state === outcomeState.absent ? 'absent' : 'forgotten';
  const plan = new ParsedSql(sql);
  const messages = new FrameParser(response.length);
  messages.push(response);
  const withCounters = new CollectingCall(plan, STORED_FORMAT);
  withCounters.message(messages.next()!);
  const collected = messages.bufferedBytes === 0 ? withCounters : new CollectingCall(plan, STORED_FORMAT);
  for (let frame = messages.next(); frame !== undefined; frame = messages.next()) collected.message(frame);
  const end = await collected.ended;
  const error = end.kind === 'done' ? undefined : session.errorOf(plan, end, undefined);
  const rest = tail === 0 ? '' : decodeUtf8(plan.bytes.subarray(tail));
  return { ...withCounters.counters!, index, collected, error, rest };
}

/** Sets `committed: false` on an error that occurred before the write was sent. */
const asUnsentError = (error: unknown): unknown =>
  error instanceof DqliteError ? withOutcome(error, { committed: false }) : error;

const unknownOutcomeError = (lost: DqliteError, reason: string): DqliteError =>
  new DqliteError(lost.code, `${lost.message}, and ${reason}`, { cause: lost, hint: lost.hint, committed: 'unknown' });

/** Closes a connection, which makes its running call fail. */
function abortConnection({ session: { connection } }: Reserved, reason: string): void {
  connection.close(new DqliteError('CONNECTION', `${connection.address}: ${reason}`));
}
