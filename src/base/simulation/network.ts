/**
 * A simulated network: the machines, the processes that listen on them, latencies, and partitions. A TCP address
 * belongs to the machine that listens there, whatever its host name is. Abstract names are visible on their own machine only.
 */

import type { SeededRandom } from '../lib/random.ts';
import { SimulatedNet, type ListeningProcess, type NetworkView } from './net.ts';
import { SimulatedCpu } from './cpu.ts';
import type { Scheduler } from './scheduler.ts';

export interface NetworkOptions {
  readonly scheduler: Scheduler;
  readonly random: SeededRandom;
  /** Returns the one-way latency. Called for each message. */
  readonly latencyMs?: (from: string, to: string) => number;
}

const FIRST_FREE_PORT = 49_152;

export class SimulatedNetwork implements NetworkView {
  readonly scheduler: Scheduler;
  readonly random: SeededRandom;
  readonly #options: NetworkOptions;
  /** Listening processes by address. Keys of abstract addresses include the machine. */
  readonly #listeners = new Map<string, ListeningProcess>();
  /** The machine that last listened at each address. */
  readonly #machineByAddress = new Map<string, string>();
  readonly #downMachines = new Set<string>();
  /** The machines that each machine cannot reach. */
  readonly #blockedRoutes = new Map<string, Set<string>>();
  readonly #blockedIncoming = new Set<string>();
  #nextPort = FIRST_FREE_PORT;

  constructor(options: NetworkOptions) {
    this.#options = options;
    this.scheduler = options.scheduler;
    this.random = options.random;
  }

  /** Returns the network for a new process on a machine, and switches the machine on. */
  net(machine: string, processor: SimulatedCpu = new SimulatedCpu(this.scheduler)): SimulatedNet {
    this.#downMachines.delete(machine);
    return new SimulatedNet(this, machine, processor);
  }

  /** Blocks messages from one machine to another until `heal`. The other direction stays open. */
  block(from: string, to: string): void {
    this.#blockedRoutes.getOrInsert(from, new Set()).add(to);
  }

  unblock(from: string, to: string): void {
    this.#blockedRoutes.get(from)?.delete(to);
  }

  /** Separates every machine of one group from every machine of the other. */
  partition(group: readonly string[], others: readonly string[]): void {
    for (const one of group) {
      for (const other of others) {
        this.block(one, other);
        this.block(other, one);
      }
    }
  }

  /** Blocks incoming connections to a machine until `heal`, as a firewall does. Outgoing connections still work. */
  blockIncoming(machine: string): void {
    this.#blockedIncoming.add(machine);
  }

  isIncomingBlocked(machine: string): boolean {
    return this.#blockedIncoming.has(machine);
  }

  heal(): void {
    this.#blockedRoutes.clear();
    this.#blockedIncoming.clear();
  }

  latencyMs(from: string, to: string): number {
    if (from === to) return 0.01;
    return this.#options.latencyMs?.(from, to) ?? 0.2 + this.random.float() * 0.8;
  }

  isBlocked(from: string, to: string): boolean {
    return this.#blockedRoutes.get(from)?.has(to) === true;
  }

  isUp(machine: string): boolean {
    return !this.#downMachines.has(machine);
  }

  powerOff(machine: string): void {
    this.#downMachines.add(machine);
  }

  freePort(): number {
    return this.#nextPort++;
  }

  listen(key: string, process: ListeningProcess): boolean {
    if (this.#listeners.has(key)) return false;
    this.#listeners.set(key, process);
    this.#machineByAddress.set(key, process.net.machine);
    return true;
  }

  unlisten(key: string, process: ListeningProcess): void {
    if (this.#listeners.get(key) === process) this.#listeners.delete(key);
  }

  listener(key: string): ListeningProcess | undefined {
    return this.#listeners.get(key);
  }

  machineOf(key: string): string | undefined {
    return this.#machineByAddress.get(key);
  }
}
