/** Defines tests that start from a simulated pair with the default timeouts. */

import { test } from 'node:test';
import { WitnessWorld, type Machine } from './world.ts';

export const MINUTE_MS = 60_000;

export interface Pair {
  readonly world: WitnessWorld;
  readonly leader: Machine;
  readonly follower: Machine;
  /** Returns how often a log message has appeared since the scenario began. */
  readonly count: (message: string) => number;
}

/** Without the option, the follower is a standby. */
export function scenario(name: string, script: (pair: Pair) => Promise<void>, hasOption = true): void {
  void test(name, () => {
    const lines: string[] = [];
    const world = new WitnessWorld({ seed: 1, hasOption }, line => lines.push(line));
    return world.run(async () => {
      await world.sleep(5000);
      if (hasOption) await world.protected();
      await world.verify();
      const leader = world.leader!;
      lines.length = 0;
      const count = (message: string): number => lines.filter(line => line.includes(message)).length;
      await script({ world, leader, follower: world.members.find(machine => machine !== leader)!, count });
    });
  });
}

export const demote = ({ leader, follower }: Pair): Promise<unknown> =>
  new Promise(resolve =>
    leader.replica!.changeMembership({ kind: 'assign', id: follower.replica!.raft.id, role: 'standby' }, resolve),
  );
