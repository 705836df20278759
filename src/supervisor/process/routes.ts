/** Derives the forwarder's target from the lease. */

import type { ApplicationStatus, MachineState } from '../../protocol/lease/index.ts';
import { parseEndpoint, type Endpoint } from './endpoint.ts';
import type { Forwarder, ForwardTarget } from './forwarder.ts';

/** How long a machine may be missing from the lease before it counts as lost. A new leader's list starts incomplete. */
const MACHINE_LOSS_GRACE_MS = 1000;

export class LeaseRouter {
  readonly #forwarder: Forwarder;
  readonly #localTarget: ForwardTarget;
  /** When each remote target machine went missing from the lease's machine list. Undefined while it is listed. */
  readonly #missingSinceMs = new Map<string, number | undefined>();
  #lease: ApplicationStatus | undefined = undefined;

  /** `address` is the address of this machine's node, and `to` is the address of its application. */
  constructor(forwarder: Forwarder, address: string, to: Endpoint) {
    this.#forwarder = forwarder;
    this.#localTarget = { machine: address, endpoint: to };
  }

  update(state: MachineState, lease: ApplicationStatus | undefined, nowMs: number): void {
    const remote = lease && this.#remoteTarget(lease);
    this.#forwarder.setTarget(state === 'running' ? this.#localTarget : remote);
    if (remote !== undefined) this.#missingSinceMs.set(remote.machine, undefined);
    if (lease === undefined || lease === this.#lease) return;
    this.#lease = lease;
    for (const [machine, sinceMs = nowMs] of this.#missingSinceMs) {
      const isPresent = machine === lease.active || lease.machines.some(({ address }) => address === machine);
      this.#missingSinceMs.set(machine, isPresent ? undefined : sinceMs);
      if (isPresent || nowMs - sinceMs < MACHINE_LOSS_GRACE_MS) continue;
      this.#missingSinceMs.delete(machine);
      this.#forwarder.resetTunnelsTo(machine);
    }
  }

  /**
   * Returns the lease holder as a target. The holder knows the same epoch or a later one, so each further hop leads to a later
   * epoch and connections cannot loop. With `--all`, epochs give no such order, so nothing is forwarded to other machines.
   */
  #remoteTarget({ isEverywhere, active, machines }: ApplicationStatus): ForwardTarget | undefined {
    const holder = machines.find(({ address }) => address === active);
    if (isEverywhere || holder?.state !== 'running' || holder.address === this.#localTarget.machine) return undefined;
    const endpoint = parseEndpoint(holder.listen ?? '');
    return endpoint && { machine: holder.address, endpoint };
  }
}
