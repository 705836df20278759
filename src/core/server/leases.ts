/**
 * Handles LEASE: runs the arbiter of each application, and commits its decisions (design rules, "Application leases").
 */

import { advanceEpoch, notLeader, SqlError, catchSqlError, type Engine } from '../engine/index.ts';
import type { DiskState } from '../raft/index.ts';
import type { Clock, Logger } from '../../base/host/types.ts';
import { LeaseArbiter } from '../../protocol/lease/index.ts';
import type { ApplicationStatus, LeaseAssignment, LeaseResponse } from '../../protocol/lease/index.ts';
import type { LeaseRequest, LeaseTimeouts, LeaseRenewal } from '../../protocol/lease/index.ts';
import { SQLITE_BUSY, SQLITE_ERROR, SQLITE_MISUSE } from '../../base/lib/sqlite-codes.ts';

export interface LeaseNode {
  readonly address: string;
  readonly engine: Engine;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly times: LeaseTimeouts;
  term(): number;
  isMember(address: string): boolean;
  /** Whether a member has acknowledged this leader. */
  isFollowing(address: string): boolean;
  /** The state of a member's disk. The leader's own counts as healthy, because every write depends on it anyway. */
  readonly diskStateOf: (address: string) => DiskState;
  /** Returns the address of a voter that could not fence applications if it became the leader. */
  voterWithoutFencing(): string | undefined;
  /** Resolves with whether `address` accepts a connection within the timeout. See `Host.accepts`. */
  accepts(address: string, timeoutMs: number): Promise<boolean>;
  /** Begins a leadership transfer if the member is an up-to-date voter that is fit to lead. Returns whether it did. */
  transferTo(address: string): boolean;
}

/**
 * A leader that did not grant the lease itself waits this long before transferring leadership to the holder, and between
 * attempts. The holder may have had a reason to give up leadership, such as a slow disk.
 */
const TRANSFER_PAUSE_MS = 30_000;

interface ApplicationLease {
  readonly name: string;
  readonly arbiter: LeaseArbiter;
  /** The earliest monotonic time for the next connection check of the lease holder. */
  nextProbeMs: number;
  /** The earliest monotonic time for the next leadership transfer to the lease holder. */
  nextTransferMs: number;
}

export class Leases {
  readonly #node: LeaseNode;
  /** The applications by name. Adding an application drops those whose supervisors have not reported recently. */
  readonly #applications = new Map<string, ApplicationLease>();
  /** The term in which `#applications` was filled. */
  #term = 0;

  constructor(node: LeaseNode) {
    this.#node = node;
  }

  /** Returns the status of the applications whose supervisors report to this leader, sorted by name, or undefined if there are none. */
  status(): ApplicationStatus[] | undefined {
    const all = [...this.#currentApplications().values()].flatMap(application => this.#statusOf(application) ?? []);
    return all.length === 0 ? undefined : all.sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** Handles a LEASE request from an administrator. Calls `respond` once, possibly later. */
  handleRequest(request: LeaseRequest, respond: (result: LeaseResponse | SqlError) => void): void {
    const { engine } = this.#node;
    if (!engine.isReady) return respond(notLeader());
    const answer = catchSqlError(() =>
      request.kind === 'renew' ? this.#renew(request) : this.#move(request.application, request.address),
    );
    if (answer instanceof SqlError) return respond(answer);
    // Confirm leadership before responding, because a deposed leader must not extend a lease. Renewals by non-holders skip this.
    if (request.kind === 'renew' && !answer.isHolder) return respond(answer);
    return engine.whenSendable(error => respond(error ?? answer));
  }

  #renew(renewal: LeaseRenewal): LeaseResponse {
    const { application: name, address, supervisor } = renewal;
    const { clock, times } = this.#node;
    if (!this.#node.isMember(address)) throw new SqlError(SQLITE_BUSY, `${address} is not a member of the cluster`);
    const assignment = this.#assignmentOf(name);
    const nowMs = clock.monotonicMs();
    let application = this.#currentApplications().get(name);
    if (application === undefined) {
      this.#dropInactive();
      application = {
        name,
        arbiter: new LeaseArbiter(name, times, nowMs),
        nextProbeMs: 0,
        nextTransferMs: nowMs + TRANSFER_PAUSE_MS,
      };
      this.#applications.set(name, application);
    }
    const rejection = application.arbiter.recordReport(renewal, nowMs);
    if (rejection !== undefined) throw new SqlError(SQLITE_MISUSE, rejection);
    const isHolder = assignment.supervisor === supervisor;
    const answer = { ...this.#statusOf(application)!, isHolder };
    this.#updateAssignment(application);
    this.#probeHolder(application, assignment);
    if (isHolder && answer.movingTo === undefined) this.#transferToHolder(application, renewal);
    return answer;
  }

  #move(name: string | undefined, address: string): LeaseResponse {
    const all = this.status() ?? [];
    const [status, other] = all.filter(application => application.name === (name ?? application.name));
    if (status === undefined || other !== undefined) {
      const names = all.map(application => application.name).join(', ');
      const message = all.length === 0 ? 'no machine runs "dqlite-node run"' : `name one of the applications: ${names}`;
      throw new SqlError(SQLITE_ERROR, message);
    }
    if (
      address !== status.active &&
      this.#node.diskStateOf(address) !== 'healthy' &&
      status.machines.some(machine => machine.address === address)
    )
      throw new SqlError(SQLITE_ERROR, `${address} has or recently had a disk problem: see "dqlite-node status"`);
    const application = this.#applications.get(status.name)!;
    const nowMs = this.#node.clock.monotonicMs();
    const rejection =
      status.obstacle ?? application.arbiter.requestMove(address, this.#assignmentOf(status.name), nowMs);
    if (rejection !== undefined) throw new SqlError(SQLITE_ERROR, rejection);
    return { ...(this.#statusOf(application) ?? status), isHolder: false };
  }

  #updateAssignment(application: ApplicationLease): void {
    const { name, arbiter } = application;
    const { engine, clock, logger, address: leader, diskStateOf } = this.#node;
    const current = engine.epochs.assignmentOf(name);
    if (current === undefined || engine.epochs.pendingChanges.has(name) || engine.writeRejection() !== undefined)
      return;
    const isFollowing = this.#node.isFollowing(current.address);
    const mayGrant = this.#node.voterWithoutFencing() === undefined;
    const next = arbiter.nextAssignment(current, { leader, isFollowing, mayGrant, diskStateOf }, clock.monotonicMs());
    if (next === undefined) return;
    // Errors are ignored, because the next lease renewal triggers a new decision.
    advanceEpoch(engine, name, next, error => {
      if (error !== undefined) return;
      application.nextTransferMs = 0;
      const active = next.supervisor === '' ? 'none' : next.address;
      logger.info({ application: name, epoch: next.epoch, active }, 'the application has a new epoch');
    });
  }

  /** Detects a dead supervisor before its lease expires, by connecting to its node, which is in the same process. */
  #probeHolder(application: ApplicationLease, assignment: LeaseAssignment): void {
    const { engine, clock, times, address } = this.#node;
    const nowMs = clock.monotonicMs();
    const sinceMs = application.arbiter.suspectSinceMs(assignment, nowMs);
    if (sinceMs === undefined || nowMs < application.nextProbeMs || assignment.address === address) return;
    application.nextProbeMs = Infinity;
    void this.#node.accepts(assignment.address, times.probeMs).then(isAccepted => {
      application.nextProbeMs = clock.monotonicMs() + times.renewMs;
      if (isAccepted || !engine.isReady || this.#currentApplications().get(application.name) !== application) return;
      application.arbiter.recordUnreachable(assignment, sinceMs);
      this.#updateAssignment(application);
    });
  }

  /** Transfers leadership to the lease holder, where statements then run fastest. Only the first application by name does this. */
  #transferToHolder(application: ApplicationLease, { address, state, isEverywhere }: LeaseRenewal): void {
    const nowMs = this.#node.clock.monotonicMs();
    if (isEverywhere || address === this.#node.address || nowMs < application.nextTransferMs) return;
    if (state !== 'starting' && state !== 'running') return;
    if (this.status()?.find(other => !other.isEverywhere)?.name !== application.name) return;
    if (this.#node.transferTo(address)) application.nextTransferMs = nowMs + TRANSFER_PAUSE_MS;
  }

  #assignmentOf(name: string): LeaseAssignment {
    const assignment = this.#node.engine.epochs.assignmentOf(name);
    if (assignment === undefined) throw new SqlError(SQLITE_ERROR, 'the epochs of applications cannot be read');
    return assignment;
  }

  #statusOf({ name, arbiter }: ApplicationLease): ApplicationStatus | undefined {
    const assignment = this.#node.engine.epochs.assignmentOf(name);
    const status = assignment && arbiter.status(assignment, this.#node.clock.monotonicMs());
    const voter = this.#node.voterWithoutFencing();
    if (status === undefined || voter === undefined) return status;
    return {
      ...status,
      obstacle: `the voter ${voter} cannot fence applications, because it runs C dqlite`,
    };
  }

  #dropInactive(): void {
    for (const [name, application] of this.#applications) {
      if (this.#statusOf(application) === undefined) this.#applications.delete(name);
    }
  }

  /** Returns the applications. Clears them after a change of term, because another leader may have received newer reports. */
  #currentApplications(): ReadonlyMap<string, ApplicationLease> {
    const term = this.#node.term();
    if (term !== this.#term || !this.#node.engine.isLeading) this.#applications.clear();
    this.#term = term;
    return this.#applications;
  }
}
