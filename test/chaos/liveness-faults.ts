/** The faults of `liveness.ts`, and the machine that has them. Each lasts until the machine is healed. */

import { renameSync } from 'node:fs';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { FaultyDisk } from '../support/faults/faulty-disk.ts';
import { Machine, type MachineOptions } from './machine.ts';
import { SmallVolume } from './small-volume.ts';

interface Site {
  readonly random: SeededRandom;
  /** A random, non-empty subset of the other machines. */
  readonly peers: readonly Machine[];
  /** Drops the packets in one direction. */
  readonly cut: (senders: readonly Machine[], receivers: readonly Machine[]) => Promise<void>;
}

export interface LastingFault {
  readonly name: string;
  readonly scope: 'disk' | 'process' | 'network';
  /** The error that the node's writes get. */
  readonly errorCode?: 'EIO' | 'ENOSPC';
  readonly inject: (machine: FaultyMachine, site: Site) => void | Promise<void>;
}

export const LASTING_FAULTS: readonly LastingFault[] = [
  { name: 'hung disk', scope: 'disk', inject: ({ disk }) => disk.hang() },
  { name: 'gradually hung disk', scope: 'disk', inject: ({ disk }) => disk.hangGradually() },
  { name: 'hung writes', scope: 'disk', inject: ({ disk }) => disk.hangWrites() },
  { name: 'slow disk', scope: 'disk', inject: ({ disk }, { random }) => disk.slowDown(random.pick([500, 1500, 8000])) },
  { name: 'failing disk', scope: 'disk', errorCode: 'EIO', inject: ({ disk }) => disk.failWrites() },
  { name: 'full disk', scope: 'disk', errorCode: 'ENOSPC', inject: ({ volume }) => volume.fill() },
  { name: 'frozen process', scope: 'process', inject: machine => machine.pause() },
  { name: 'cannot send', scope: 'network', inject: (machine, { peers, cut }) => cut([machine], peers) },
  { name: 'cannot receive', scope: 'network', inject: (machine, { peers, cut }) => cut(peers, [machine]) },
  {
    name: 'partial partition',
    scope: 'network',
    inject: async (machine, { peers, cut }) => {
      await cut([machine], peers);
      await cut(peers, [machine]);
    },
  },
];

export class FaultyMachine extends Machine {
  readonly volume: SmallVolume;
  readonly disk: FaultyDisk;
  faults: LastingFault[] = [];
  #restarts = 0;

  constructor(options: MachineOptions) {
    super(options);
    this.volume = new SmallVolume(this.directory);
    this.disk = new FaultyDisk(this.directory, options.folder);
    const variables = Object.entries(this.disk.env).map(([name, value]) => `${name}=${value}`);
    this.editCommand = command => ['env', ...variables, ...command];
  }

  /** A machine with a network fault may lead as long as it commits. */
  get mayLead(): boolean {
    return this.faults.every(({ scope }) => scope === 'network');
  }

  /** Ends the faults of the disk and the process. After an I/O error, a node needs a restart. */
  async heal(): Promise<void> {
    this.disk.heal();
    await this.volume.free();
    this.resume();
    if (this.crashRecord !== undefined || this.faults.some(({ errorCode }) => errorCode === 'EIO')) {
      await this.kill();
      // An expected crash must not hide a later one.
      renameSync(this.logFile, `${this.logFile}.${++this.#restarts}`);
      await this.start();
    }
    this.faults = [];
  }

  protected override reportDeath(error: Error): void {
    const record = this.crashRecord ?? '';
    const isExpected = this.faults.some(({ errorCode }) => errorCode !== undefined && record.includes(errorCode));
    if (!isExpected) super.reportDeath(error);
  }
}
