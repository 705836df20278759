/** The faults of a machine that keeps answering, and the ordinary ones. Each lasts until `LivenessWorld.heal`. */

import type { DiskDelay, DiskFault } from '../../../src/base/simulation/faults.ts';
import type { Machine } from '../witness/world.ts';
import type { LivenessWorld } from './world.ts';

export interface Fault {
  /** `disk` affects every file, and `file` only some, so that a test write succeeds. */
  readonly scope: 'disk' | 'file' | 'process' | 'network';
  /** Whether the machine can still commit writes as a sole voter, however slowly. */
  readonly isSurvivable?: boolean;
  readonly needsPageFile?: boolean;
  readonly inject: (machine: Machine, world: LivenessWorld) => void;
}

export const WRITES = ['write', 'sync', 'syncDirectory'] as const;
const SEGMENT = /\/open-/;
const SNAPSHOT = /snapshot-/;

const hang =
  (which: Omit<DiskDelay, 'ms'>): Fault['inject'] =>
  ({ host }) =>
    host.files.delay({ ...which, ms: Infinity });

const fail =
  (which: Pick<DiskFault, 'kinds' | 'file'>): Fault['inject'] =>
  ({ host }) =>
    host.files.inject({ ...which, code: 'EIO', at: 1, repeat: true });

/** Lets the process run for `runMs` between pauses of `pauseMs`. */
export function pauseRepeatedly(machine: Machine, world: LivenessWorld, pauseMs: number, runMs: number): void {
  const faults = world.faultsOf(machine);
  const pause = (): void => {
    if (world.faultsOf(machine) !== faults) return;
    machine.host.processor.pause(pauseMs);
    world.scheduler.schedule(pauseMs + runMs, pause);
  };
  pause();
}

/** Returns a random, non-empty subset of the other machines. */
function somePeers(machine: Machine, world: LivenessWorld): string[] {
  const others = world.othersThan(machine);
  const certain = world.random.pick(others);
  return others.filter(other => other === certain || world.random.chance(0.3)).map(({ name }) => name);
}

export const FAULTS: Readonly<Record<string, Fault>> = {
  'hung disk': { scope: 'disk', inject: hang({}) },
  'hung writes': { scope: 'disk', inject: hang({ kinds: WRITES }) },
  'failing disk': { scope: 'disk', inject: fail({ kinds: WRITES }) },
  'full disk': {
    scope: 'disk',
    inject: ({ host: { files } }, { random }) => {
      files.disk.capacity = random.pick([0, files.disk.usedBytes + 100_000, files.disk.usedBytes + 10_000_000]);
    },
  },
  'slow disk': {
    scope: 'disk',
    isSurvivable: true,
    inject: ({ host }, { random }) =>
      host.files.delay({ kinds: WRITES, ms: random.pick([500, 500, 1500, 3500, 8000]) }),
  },
  'hung log': { scope: 'file', inject: hang({ kinds: WRITES, file: SEGMENT }) },
  'hung snapshots': { scope: 'file', inject: hang({ file: SNAPSHOT }) },
  'failing snapshots': { scope: 'file', inject: fail({ kinds: ['create'], file: SNAPSHOT }) },
  'hung page reads': { scope: 'file', needsPageFile: true, inject: hang({ kinds: ['read'], file: 'pages' }) },
  'failing page reads': { scope: 'file', needsPageFile: true, inject: fail({ kinds: ['read'], file: 'pages' }) },
  kill: { scope: 'process', inject: machine => machine.end('kill') },
  'power failure': { scope: 'process', inject: machine => machine.end('crash') },
  'planned stop': {
    scope: 'process',
    inject: (machine, world) => world.stop(machine),
  },
  'frozen process': { scope: 'process', inject: (machine, world) => pauseRepeatedly(machine, world, 500, 0) },
  'starved process': {
    scope: 'process',
    isSurvivable: true,
    inject: (machine, world) => pauseRepeatedly(machine, world, world.random.pick([1000, 2500]), 20),
  },
  'partial partition': {
    scope: 'network',
    inject: (machine, world) => world.network.partition([machine.name], somePeers(machine, world)),
  },
  'cannot send': {
    scope: 'network',
    inject: (machine, world) => somePeers(machine, world).forEach(peer => world.network.block(machine.name, peer)),
  },
  'cannot receive': {
    scope: 'network',
    inject: (machine, world) => somePeers(machine, world).forEach(peer => world.network.block(peer, machine.name)),
  },
  'congested network': {
    scope: 'network',
    inject: (machine, world) => {
      const faults = world.faultsOf(machine);
      // The latency grows too slowly for any timeout to see silence.
      const grow = (delayMs: number): void => {
        if (world.faultsOf(machine) !== faults || delayMs > 20_000) return;
        world.linkDelaysMs.set(machine.name, delayMs);
        world.scheduler.schedule(250, () => grow(delayMs + 100));
      };
      grow(0);
    },
  },
  'slow network': {
    scope: 'network',
    inject: ({ name }, world) => void world.linkDelaysMs.set(name, world.random.pick([200, 1000, 2500])),
  },
};
