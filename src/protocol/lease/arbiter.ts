/**
 * Decides which machine runs an application (design rules, "Application leases"). Each leader has its own arbiter, which
 * knows the committed assignment and the reports that it has received. Renewals never reach the log.
 */

import type { ApplicationStatus, LeaseRenewal } from './messages.ts';
import type { LeaseTimeouts } from './times.ts';

/** The committed record of which machine holds an application's lease. */
export interface LeaseAssignment {
  /** 0 before the first start. */
  readonly epoch: number;
  /** The node address of the holder, or of the last holder. */
  readonly address: string;
  /** The id of the supervisor that holds the lease. Empty if the lease is vacant. */
  readonly supervisor: string;
}

/** What the leader knows about the members. */
interface ClusterView {
  /** This node's address. */
  readonly leader: string;
  /** Whether the holder's node has acknowledged this leader. */
  readonly isFollowing: boolean;
  /** If false, a lease may end but is not granted. */
  readonly mayGrant: boolean;
  readonly diskStateOf: (address: string) => 'healthy' | 'impaired' | 'unwritable';
}

interface ReceivedReport {
  readonly renewal: LeaseRenewal;
  readonly atMs: number;
}

export class LeaseArbiter {
  readonly #name: string;
  readonly #timeouts: LeaseTimeouts;
  readonly #startMs: number;
  /** The latest report from each supervisor, by node address. */
  readonly #lastReports = new Map<string, ReceivedReport>();
  /** The last epoch whose holder was found to accept no connections. */
  #unreachableEpoch = 0;
  #moveTarget: string | undefined = undefined;

  constructor(name: string, timeouts: LeaseTimeouts, nowMs: number) {
    this.#name = name;
    this.#timeouts = timeouts;
    this.#startMs = nowMs;
  }

  /** Records a report. Returns why it is rejected, or undefined. */
  recordReport(renewal: LeaseRenewal, nowMs: number): string | undefined {
    this.#forgetSilentSupervisors(nowMs);
    const other = this.#reports().find(
      ({ address, isEverywhere }) => address !== renewal.address && isEverywhere !== renewal.isEverywhere,
    );
    if (other !== undefined) {
      const mode = other.isEverywhere ? 'with' : 'without';
      return `${other.address} runs "${this.#name}" ${mode} --all: use the same mode on every machine`;
    }
    this.#lastReports.set(renewal.address, { renewal, atMs: nowMs });
    return undefined;
  }

  /** Returns the time of the holder's last report if it has been silent for longer than `suspectMs`, or else undefined. */
  suspectSinceMs({ epoch, address, supervisor }: LeaseAssignment, nowMs: number): number | undefined {
    if (supervisor === '' || epoch === this.#unreachableEpoch) return undefined;
    const atMs = this.#lastReports.get(address)?.atMs ?? -Infinity;
    return nowMs - atMs > this.#timeouts.suspectMs ? atMs : undefined;
  }

  /** Records that the holder's address accepted no connection, unless the holder has reported since `sinceMs`. */
  recordUnreachable({ epoch, address }: LeaseAssignment, sinceMs: number): void {
    if ((this.#lastReports.get(address)?.atMs ?? -Infinity) > sinceMs) return;
    this.#lastReports.delete(address);
    this.#unreachableEpoch = epoch;
  }

  /** Asks the holder to release the lease to another machine. Returns why that is impossible, or undefined. */
  requestMove(address: string, current: LeaseAssignment, nowMs: number): string | undefined {
    this.#forgetSilentSupervisors(nowMs);
    const target = this.#lastReports.get(address)?.renewal;
    if (target === undefined) {
      const known = this.#reports().map(report => report.address);
      return `${address} does not supervise "${this.#name}": choose one of ${known.join(', ')}`;
    }
    if (target.isEverywhere) return `"${this.#name}" cannot be moved, because it runs on every machine (--all)`;
    const isHolder = target.supervisor === current.supervisor;
    if (!isHolder && target.state !== 'standby') {
      return `${address} cannot start "${this.#name}" now, because its state is ${target.state}: try again later`;
    }
    this.#moveTarget = isHolder ? undefined : address;
    return undefined;
  }

  /** Returns the assignment that must replace `current`, or undefined. */
  nextAssignment(current: LeaseAssignment, view: ClusterView, nowMs: number): LeaseAssignment | undefined {
    const { leader, isFollowing, mayGrant, diskStateOf } = view;
    this.#forgetSilentSupervisors(nowMs);
    const standbys = this.#reports().filter(({ state }) => state === 'standby');
    const healthy = standbys.filter(({ address }) => diskStateOf(address) === 'healthy');
    if (!healthy.some(({ address }) => address === this.#moveTarget)) this.#moveTarget = undefined;
    let state = this.#leaseStateOf(current, isFollowing, nowMs);
    if (state === 'held' && mayGrant && healthy[0]?.isEverywhere === false) {
      const diskState = diskStateOf(current.address);
      // Do not wait for the holder to release the lease: a process that waits for a hung disk cannot exit.
      if (diskState === 'unwritable') state = 'lost';
      else if (diskState === 'impaired') this.#moveTarget ??= chooseHolder(healthy, [leader], current.address)?.address;
    }
    if (state === 'held') {
      if (this.#moveTarget === current.address) this.#moveTarget = undefined;
      return undefined;
    }
    const last = this.#lastReports.get(current.address)?.renewal;
    const stays = state === 'released' && last?.stays === true;
    // If the holder was lost, prefer the leader's machine, which avoids a leadership transfer.
    const preferred = [this.#moveTarget, stays ? current.address : undefined, state === 'lost' ? leader : undefined];
    const chosen = mayGrant
      ? chooseHolder(healthy.length > 0 ? healthy : standbys, preferred, current.address)
      : undefined;
    if (chosen === undefined && state === 'vacant') return undefined;
    return {
      epoch: current.epoch + 1,
      address: chosen?.address ?? current.address,
      supervisor: chosen?.supervisor ?? '',
    };
  }

  #leaseStateOf(
    { epoch, address, supervisor }: LeaseAssignment,
    isFollowing: boolean,
    nowMs: number,
  ): 'vacant' | 'held' | 'released' | 'lost' {
    if (supervisor === '') return 'vacant';
    const holder = this.#lastReports.get(address)?.renewal;
    if (holder?.supervisor === supervisor) return holder.released >= epoch ? 'released' : 'held';
    // A different supervisor at the holder's address means that the holder's process has exited.
    if (holder !== undefined || epoch === this.#unreachableEpoch) return 'lost';
    // Use the shorter `graceMs` if the holder's node does not follow this leader: it was silent for a whole election.
    const { expireMs, graceMs } = this.#timeouts;
    return nowMs - this.#startMs > (isFollowing ? expireMs : graceMs) ? 'lost' : 'held';
  }

  /** Returns the application's status, or undefined if no supervisor has reported recently. */
  status({ epoch, address, supervisor }: LeaseAssignment, nowMs: number): ApplicationStatus | undefined {
    this.#forgetSilentSupervisors(nowMs);
    const reports = this.#reports();
    if (reports.length === 0) return undefined;
    return {
      name: this.#name,
      isEverywhere: reports[0]!.isEverywhere,
      epoch,
      active: supervisor === '' ? undefined : address,
      movingTo: this.#moveTarget,
      machines: reports.map(({ address, state, listen, failure, version, files, setup, concerns }) => ({
        address,
        state,
        listen,
        failure,
        ...(version !== undefined && { version }),
        ...(files !== undefined && { files }),
        ...(setup && { setup }),
        ...(concerns && { concerns }),
      })),
    };
  }

  #reports(): LeaseRenewal[] {
    return Array.from(this.#lastReports.values(), ({ renewal }) => renewal).sort((a, b) =>
      a.address < b.address ? -1 : 1,
    );
  }

  #forgetSilentSupervisors(nowMs: number): void {
    for (const [address, { atMs }] of this.#lastReports)
      if (nowMs - atMs > this.#timeouts.expireMs) this.#lastReports.delete(address);
    if (this.#lastReports.get(this.#moveTarget ?? '')?.renewal.state !== 'standby') this.#moveTarget = undefined;
  }
}

/** Picks the first preferred machine that is ready. Otherwise machines take turns in address order. */
function chooseHolder(
  ready: readonly LeaseRenewal[],
  preferred: readonly (string | undefined)[],
  last: string,
): LeaseRenewal | undefined {
  const wanted = preferred.flatMap(address => ready.filter(report => report.address === address));
  return wanted[0] ?? ready.find(({ address }) => address > last) ?? ready[0];
}
