/**
 * A simulated machine with one process: its clock, randomness, disk and network run in simulated time. The process can
 * be killed, and the machine can lose its power.
 *
 *     const scheduler = new Scheduler();
 *     const network = new SimulatedNetwork({ scheduler, random: streamOf(seed, 'network') });
 *     const host = simulatedHost({ seed, scheduler, network, machine: 'n1' });
 *     const node = await scheduler.run(Node.start({ ..., host }));
 *     const restarted = host.crash().restart(); // the power fails and comes back
 */

import { copyBytes, sameBytes } from '../host/index.ts';
import type { EncryptedNet, EncryptionOptions, Host, ObjectStore, ObjectStoreLocation } from '../host/index.ts';
import type { SeededRandom } from '../lib/random.ts';
import { SimulatedClock } from './clock.ts';
import { Disk } from './disk.ts';
import { SimulatedFiles } from './files.ts';
import { SimulatedNetwork } from './network.ts';
import { SimulatedObjectStore } from './objects.ts';
import type { SimulatedNet } from './net.ts';
import { SimulatedCpu } from './cpu.ts';
import { randomStreamFor } from './random.ts';
import { Scheduler } from './scheduler.ts';
import { simulatedTemporaryFile } from './temporary-file.ts';
import { SimulatedThreads } from './threads.ts';

export interface SimulatedHostOptions {
  readonly seed: number;
  readonly scheduler?: Scheduler;
  readonly network?: SimulatedNetwork;
  /** The machine's name in the network. */
  readonly machine?: string;
  /** The object store that `objectsAt` opens for every location. Machines can share one; by default, each has its own. */
  readonly objects?: SimulatedObjectStore;
  /** The disk of the machine, such as a copy of another one. By default it is empty. */
  readonly disk?: Disk | undefined;
  readonly fileLatencyMs?: (random: SeededRandom) => number;
}

const DEFAULT_MACHINE = 'machine';

export function simulatedHost(options: SimulatedHostOptions): SimulatedHost {
  const { seed, machine = DEFAULT_MACHINE, scheduler = new Scheduler() } = options;
  const network = options.network ?? new SimulatedNetwork({ scheduler, random: randomStreamFor(seed, 'network') });
  const random = randomStreamFor(seed, `machine ${machine}`);
  const diskRandom = randomStreamFor(seed, `disk of ${machine}`);
  const latencyMs = options.fileLatencyMs ?? ((source): number => 0.05 + source.float() * 0.3);
  const processor = new SimulatedCpu(scheduler);
  const files = new SimulatedFiles({
    ...{ scheduler, processor, random: diskRandom, disk: options.disk ?? new Disk() },
    latencyMs: () => latencyMs(diskRandom),
  });
  const objects = options.objects ?? new SimulatedObjectStore(randomStreamFor(seed, `objects of ${machine}`));
  return new SimulatedHost({ scheduler, network, machine, processor, random, diskRandom, objects }, files);
}

interface Machine {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly machine: string;
  readonly processor: SimulatedCpu;
  readonly random: SeededRandom;
  readonly diskRandom: SeededRandom;
  readonly objects: SimulatedObjectStore;
}

/** The host of one process on a simulated machine. */
export class SimulatedHost implements Host {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly machine: string;
  readonly processor: SimulatedCpu;
  readonly clock: SimulatedClock;
  readonly random: SeededRandom;
  readonly files: SimulatedFiles;
  readonly net: SimulatedNet;
  readonly sameBytes: Host['sameBytes'] = sameBytes;
  readonly copyBytes: Host['copyBytes'] = copyBytes;
  readonly blockingFile: Host['blockingFile'] = handle => this.files.sharedFile(handle);
  readonly temporaryFile: Host['temporaryFile'] = directory =>
    simulatedTemporaryFile(directory, kind => this.files.nextFault(kind));
  readonly threads: SimulatedThreads;
  readonly readPermits: Host['readPermits'] = {
    tryTake: () => this.#freePermits > 0 && this.#freePermits-- > 0,
    release: () => void this.#freePermits++,
  };
  #freePermits = 2;
  readonly #machine: Machine;

  constructor(machine: Machine, files: SimulatedFiles) {
    this.#machine = machine;
    this.scheduler = machine.scheduler;
    this.network = machine.network;
    this.machine = machine.machine;
    this.processor = machine.processor;
    this.clock = new SimulatedClock(machine.scheduler, machine.processor);
    this.random = machine.random;
    this.threads = new SimulatedThreads(this.clock, machine.random, sameBytes);
    this.threads.nextFault = kind => files.nextFault(kind);
    this.threads.blockingFile = this.blockingFile;
    this.files = files;
    this.net = machine.network.net(machine.machine, machine.processor);
  }

  async accepts(address: string, timeoutMs: number): Promise<boolean> {
    try {
      const attach = await this.net.connect(address, timeoutMs);
      attach({ received() {}, drained() {}, ended() {}, closed() {} }).destroy();
      return true;
    } catch {
      return false;
    }
  }

  async objectsAt(location: ObjectStoreLocation): Promise<ObjectStore> {
    return this.#machine.objects.openAs(typeof location === 'string' ? location : location.url, this.clock);
  }

  /** The simulator has no DNS, so each address stands only for itself. */
  serversAt(): undefined {}

  computedMs(): number {
    return this.clock.monotonicMs();
  }

  encrypted(options: EncryptionOptions): EncryptedNet {
    return this.net.encrypted(options);
  }

  /** Kills the process. Returns the host for the next process, which sees every write that the system had accepted. */
  kill(): SimulatedHost {
    this.clock.stop();
    this.net.kill();
    return new SimulatedHost(this.#machine, this.files.kill(this.#machine.diskRandom));
  }

  /** Cuts the power without notifying the other machines. `restart` returns the host for the next process. */
  crash(): { restart(): SimulatedHost } {
    this.clock.stop();
    this.net.powerOff();
    const files = this.files.crash(this.#machine.diskRandom);
    return { restart: () => new SimulatedHost(this.#machine, files) };
  }
}
