/** Derives the forwarder's target from the lease. */

import type { ApplicationStatus, MachineState } from '../../protocol/lease/index.ts';
import { parseEndpoint, type Endpoint } from './endpoint.ts';
import type { Forwarder, Target } from './forwarder.ts';

/** A new leader needs a moment to hear from all supervisors, so a machine may be missing from its first answers. */
const MISSING_MS = 1000;

export class Routes {
  readonly #forwarder: Forwarder;
  readonly #local: Target;
  /** The other machines that have had connections, and since when each has been missing from the leader's answers. */
  readonly #missingMs = new Map<string, number | undefined>();
  #lease: ApplicationStatus | undefined = undefined;

  /** `address` is that of this machine's node, and `to` that of its application. */
  constructor(forwarder: Forwarder, address: string, to: Endpoint) {
    this.#forwarder = forwarder;
    this.#local = { machine: address, endpoint: to };
  }

  update(state: MachineState, lease: ApplicationStatus | undefined, nowMs: number): void {
    const remote = lease && this.#remoteTarget(lease);
    this.#forwarder.route(state === 'running' ? this.#local : remote);
    if (remote !== undefined) this.#missingMs.set(remote.machine, undefined);
    if (lease === undefined || lease === this.#lease) return;
    this.#lease = lease;
    for (const [machine, sinceMs = nowMs] of this.#missingMs) {
      const isPresent = machine === lease.active || lease.machines.some(({ address }) => address === machine);
      this.#missingMs.set(machine, isPresent ? undefined : sinceMs);
      if (isPresent || nowMs - sinceMs < MISSING_MS) continue;
      this.#missingMs.delete(machine);
      this.#forwarder.dropMachine(machine);
    }
  }

  /**
   * The holder knows this epoch or a later one, so each further hop leads to a later epoch, and connections cannot loop.
   * With `--all` there is no such order, so a machine forwards only to its own application.
   */
  #remoteTarget({ isEverywhere, active, machines }: ApplicationStatus): Target | undefined {
    const holder = machines.find(({ address }) => address === active);
    if (isEverywhere || holder?.state !== 'running' || holder.address === this.#local.machine) return undefined;
    const endpoint = parseEndpoint(holder.listen ?? '');
    return endpoint && { machine: holder.address, endpoint };
  }
}
