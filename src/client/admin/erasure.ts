/** Asks the leader to erase a database, and collects the evidence from each member (design rules, "Erasure"). */

import { sleep } from '../../base/host/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { hasTrait } from '../../base/lib/retryable.ts';
import { parseNodeReport, type MemberReport, type NodeReport } from '../../protocol/report.ts';
import { Cancellation } from '../transport/cancellation.ts';
import type { CallOptions } from '../types.ts';
import { parseJsonReply } from './permissions.ts';

export interface EraseOptions extends CallOptions {
  /** Called whenever a member reports a new reason why it has not finished, and with undefined when its wait ends. */
  readonly onWait?: ((address: string, reason: string | undefined) => void) | undefined;
}

/** A member that may still store the data of an erased database. */
export interface UnreachedMember {
  readonly address: string;
  /**
   * A member that is `down` erases the data when it returns, and a `spare` when it is promoted. An `unsupported` member runs C
   * dqlite, and erases the data when it is upgraded.
   */
  readonly reason: 'down' | 'spare' | 'unsupported';
}

/** What an erasure has reached. It never reaches forks, exports, other copies, or members that were removed. */
export interface Erasure {
  /** Whether the database existed when the call began. If not, it was deleted earlier, or the name is misspelled. */
  readonly existed: boolean;
  /** The log index up to which the name's data is erased. */
  readonly entry: number;
  /** The addresses of the members whose log, snapshots and page file do not contain the data. */
  readonly erased: readonly string[];
  readonly unreached: readonly UnreachedMember[];
  /** Damaged or unexpected files in the data directories. They may contain the data until you delete them. */
  readonly setAside: readonly { readonly address: string; readonly file: string }[];
  /**
   * The archives, each with the estimated UTC date (`YYYY-MM-DD`) by which retention removes the data. The archive of a cluster
   * that this one was restored from has no date, because it never expires.
   */
  readonly archives: readonly { readonly location: string; readonly expires: string | undefined }[];
}

/** The requests of `Cluster` that an erasure needs. */
export interface ErasureTransport {
  readonly clock: Clock;
  /** Sends RIGHTS to the leader. */
  requestChange(change: string, options: CallOptions): Promise<string>;
  /** Resolves with the report of a server (default: the leader), or with undefined for C dqlite. */
  requestReport(address: string | undefined, options: CallOptions): Promise<string | undefined>;
  databases(options: CallOptions): Promise<readonly { readonly name: string }[]>;
  servers(options: CallOptions): Promise<MemberReport[]>;
}

interface MemberState {
  readonly address: string;
  readonly state: 'erased' | 'pending' | UnreachedMember['reason'];
  readonly report?: NodeReport;
}

const POLL_MS = 250;
const REPORT_TIMEOUT_MS = 3000;
const MAX_ATTEMPTS = 10;
/** A base snapshot follows within a day, and hourly checks both start and end its retention period. */
const EXTRA_RETENTION_DAYS = 2;
/** Assumed if a report has no retention period. */
const DEFAULT_RETENTION_DAYS = 30;
const DAY_MS = 86_400_000;

export async function eraseDatabase(
  transport: ErasureTransport,
  database: string,
  { signal, timeoutMs = 0, onWait }: EraseOptions,
): Promise<Erasure> {
  const cancellation = Cancellation.of(transport.clock, signal, timeoutMs);
  const ending = new AbortController();
  cancellation?.onCancel(() => ending.abort());
  const call = new ErasureCall(transport, ending.signal, onWait);
  try {
    return await call.run(database);
  } catch (error) {
    const cause = cancellation?.error ?? error;
    throw cause instanceof DqliteError ? call.explain(cause) : cause;
  } finally {
    cancellation?.end();
  }
}

class ErasureCall {
  readonly #transport: ErasureTransport;
  readonly #options: CallOptions;
  readonly #onWait: EraseOptions['onWait'];
  /** Undefined until the leader has deleted the database. */
  #entry: number | undefined = undefined;
  /** What each pending member is waiting for, by address. */
  #waits = new Map<string, string>();

  constructor(transport: ErasureTransport, signal: AbortSignal, onWait: EraseOptions['onWait']) {
    this.#transport = transport;
    this.#options = { signal };
    this.#onWait = onWait;
  }

  async run(database: string): Promise<Erasure> {
    const { clock } = this.#transport;
    const notBefore = await this.#requestEntry('');
    // Ask beforehand: after a failover, the leader that responds to the erasure may not be the one that deleted the database.
    const listed = await this.#acrossFailovers(() => this.#transport.databases(this.#options));
    const existed = listed.some(({ name }) => name === database);
    const entry = (this.#entry = await this.#requestEntry(JSON.stringify({ kind: 'erase', database, notBefore })));
    for (let wasSettled = false; ; await sleep(clock, POLL_MS, true)) {
      const members = await this.#queryMembers(entry);
      const has = (wanted: MemberState['state']): boolean => members.some(({ state }) => state === wanted);
      this.#noteWaits(members);
      const isSettled = has('erased') && !has('pending');
      // One missed response does not show that a member is down.
      if (isSettled && (wasSettled || !has('down'))) return { existed, ...summarize(entry, members, clock.wallMs()) };
      wasSettled = isSettled;
    }
  }

  /** Adds how far the erasure has come to an error. */
  explain(cause: DqliteError): DqliteError {
    if (this.#entry === undefined) return cause;
    const waits = Array.from(this.#waits, ([address, reason]) => `; ${address}: ${reason}`).join('');
    return new DqliteError(
      cause.code,
      `the database is deleted, but its erasure is pending (${cause.message}${waits})`,
      {
        cause,
        hint: 'the members continue by themselves. To wait for them, erase the name again, unless it has a new owner',
      },
    );
  }

  async #requestEntry(change: string): Promise<number> {
    const json = await this.#acrossFailovers(() => this.#transport.requestChange(change, this.#options));
    return parseJsonReply(json, 'permissions', (reply: { entry: number }) => reply.entry);
  }

  async #acrossFailovers<T>(request: () => Promise<T>): Promise<T> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await request();
      } catch (error) {
        const isFailover = hasTrait(error, 'unanswered');
        if (!isFailover || attempt === MAX_ATTEMPTS) throw error;
        await sleep(this.#transport.clock, POLL_MS, true);
      }
    }
  }

  async #queryMembers(entry: number): Promise<MemberState[]> {
    const transport = this.#transport;
    const json = await this.#acrossFailovers(() => transport.requestReport(undefined, this.#options));
    const leader = json === undefined ? undefined : parseNodeReport(json);
    const members = leader?.members ?? (await this.#acrossFailovers(() => transport.servers(this.#options)));
    return Promise.all(
      members.map(async member => {
        // The client may know the leader by another address than its members do.
        const report = member.id === leader?.id ? leader : await this.#reportOf(member, leader?.cluster);
        if (typeof report === 'string') return { address: member.address, state: report };
        return { address: member.address, state: stateOf(member, report, entry), report };
      }),
    );
  }

  async #reportOf(
    { id, address }: MemberReport,
    cluster: string | undefined,
  ): Promise<NodeReport | 'down' | 'unsupported'> {
    try {
      const json = await this.#transport.requestReport(address, { ...this.#options, timeoutMs: REPORT_TIMEOUT_MS });
      if (json === undefined) return 'unsupported';
      const report = parseNodeReport(json);
      const isForeign = cluster !== undefined && (report.cluster ?? cluster) !== cluster;
      return report.id === id && !isForeign ? report : 'down';
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code === 'ABORTED') throw error;
      return 'down';
    }
  }

  #noteWaits(members: readonly MemberState[]): void {
    const previous = this.#waits;
    this.#waits = new Map();
    for (const { address, state, report } of members) {
      if (state !== 'pending') continue;
      const reason = waitReasonOf(report!);
      this.#waits.set(address, reason);
      if (reason !== previous.get(address)) this.#onWait?.(address, reason);
    }
    for (const address of previous.keys()) if (!this.#waits.has(address)) this.#onWait?.(address, undefined);
  }
}

function stateOf({ role, following }: MemberReport, { erasure }: NodeReport, entry: number): MemberState['state'] {
  if (erasure === undefined) return 'unsupported';
  if (erasure.entry >= entry) return 'erased';
  if (role === 'spare') return 'spare';
  return following?.state === 'gone' ? 'down' : 'pending';
}

/** A member that cannot write its log does not know of the erasure, so only its findings explain the wait. */
export function waitReasonOf({ erasure, findings }: Pick<NodeReport, 'erasure' | 'findings'>): string {
  const problem = findings?.find(({ severity }) => severity !== 'warning');
  return erasure?.waitsFor ?? problem?.message ?? 'the erasure has not started yet';
}

function summarize(entry: number, members: readonly MemberState[], nowMs: number): Omit<Erasure, 'existed'> {
  const archives = members.flatMap(({ report }) => report?.archive ?? []);
  const days = Math.max(0, ...archives.map(archive => archive.days ?? DEFAULT_RETENTION_DAYS)) + EXTRA_RETENTION_DAYS;
  const expires = new Date(nowMs + days * DAY_MS).toISOString().split('T')[0]!;
  const origins = archives.flatMap(({ place, restoredFrom }) =>
    restoredFrom ? `${place}/${restoredFrom.cluster}` : [],
  );
  return {
    entry,
    erased: members.filter(({ state }) => state === 'erased').map(({ address }) => address),
    unreached: members.flatMap(({ address, state }) =>
      state === 'erased' || state === 'pending' ? [] : { address, reason: state },
    ),
    setAside: members.flatMap(
      ({ address, report }) => report?.erasure?.setAside.map(file => ({ address, file })) ?? [],
    ),
    archives: [
      ...Array.from(new Set(archives.map(({ place }) => place)), location => ({ location, expires })),
      ...Array.from(new Set(origins), location => ({ location, expires: undefined })),
    ],
  };
}
