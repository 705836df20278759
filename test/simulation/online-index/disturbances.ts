/** The operations and faults that can happen during an online index build. Each leaves the cluster able to recover. */

import { DqliteError, type Client } from '../../../src/client/index.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { forkInstantly } from '../../../src/recovery/index.ts';
import { upload } from '../../../src/recovery/transfer/upload.ts';
import type { ClusterWorld, Member } from '../cluster-world.ts';
import { cutOff } from '../feed-simulation.ts';
import type { BuildWatch } from './build-watch.ts';
import { withSource } from './database-file.ts';

export interface Scene {
  readonly world: ClusterWorld;
  readonly random: SeededRandom;
  readonly db: Client;
  readonly watch: BuildWatch;
  /** The node that runs the build. */
  readonly leader: Member;
  /** The database before the build, if the disturbance restores it. */
  readonly backup: Uint8Array | undefined;
  /** An unused database name. */
  readonly forkName: string;
  cancel(): void;
}

export interface Disturbance {
  run(scene: Scene): Promise<unknown>;
  /** The errors with the code SQLITE that it can cause in a build. */
  readonly causes?: RegExp;
  /** Whether the build can lose its connection or its leader, or be canceled. */
  readonly interrupts?: boolean;
  /** Whether it resets the database to the backup. */
  readonly restores?: boolean;
}

const SCHEMA_CHANGED = /the schema or the whole database was changed/;
const HANDOVER = /leadership is being transferred/;
const DDL = [
  'CREATE TABLE added (a); DROP TABLE added',
  'CREATE INDEX blocking ON t (r); DROP INDEX blocking',
  'ALTER TABLE u RENAME pad TO renamed; ALTER TABLE u RENAME renamed TO pad',
  'REINDEX existing',
  'PRAGMA user_version = 7',
];

export async function retried<T>(world: ClusterWorld, work: () => PromiseLike<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof DqliteError) || attempt === 100) throw error;
      await world.sleep(200);
    }
  }
}

function restore({ world, backup }: Scene): Promise<boolean> {
  const target = { host: world.clientHost, servers: world.servers, database: 'app' };
  return withSource(backup!, source => retried(world, () => upload(target, { source, replacesDatabase: true })));
}

async function restart(
  { world, watch, leader }: Scene,
  member: Member,
  how: 'kill' | 'crash',
  downMs: number,
): Promise<void> {
  member.end(how);
  if (member === leader) watch.forgetHeld();
  await world.sleep(downMs);
  await member.start();
}

export const DISTURBANCES: Readonly<Record<string, Disturbance>> = {
  nothing: { run: async () => {} },
  DDL: {
    causes: SCHEMA_CHANGED,
    run({ world, db, random }) {
      const sql = random.pick(DDL);
      return retried(world, () => db.exec(`BEGIN IMMEDIATE; ${sql}; COMMIT`));
    },
  },
  VACUUM: { causes: SCHEMA_CHANGED, run: ({ world, db }) => retried(world, () => db.exec('VACUUM')) },
  fork: {
    run: ({ world, forkName: database }) =>
      retried(world, () => forkInstantly('app', { host: world.clientHost, servers: world.servers, database })),
  },
  'replacing import': { causes: SCHEMA_CHANGED, restores: true, run: restore },
  erasure: {
    causes: /was changed during the build|erased|frozen|no database/,
    interrupts: true,
    restores: true,
    async run(scene) {
      await retried(scene.world, () => scene.db.cluster.erase('app'));
      await restore(scene);
    },
  },
  freeze: {
    causes: /frozen/,
    async run({ world, db, random }) {
      await retried(world, () => db.cluster.freeze('app'));
      await world.sleep(random.below(300));
      await retried(world, () => db.cluster.unfreeze('app'));
    },
  },
  'full disks': {
    causes: /disk|space/,
    interrupts: true,
    async run(scene) {
      const { world, random, leader } = scene;
      const members = random.pick([[leader], world.members, world.members.filter(member => member !== leader)]);
      for (const member of members) {
        const { files } = member.host;
        member.hasFaults = true;
        if (random.chance(0.5)) files.inject({ code: 'ENOSPC', at: 1 + random.below(5), repeat: true });
        else files.disk.capacity = files.disk.usedBytes + random.below(50_000);
      }
      await world.sleep(random.pick([100, 1500]));
      for (const { host } of members) host.files.heal();
      for (const member of members) if (member.failure !== undefined) await restart(scene, member, 'kill', 0);
    },
  },
  'killed leader': {
    interrupts: true,
    run: scene => restart(scene, scene.leader, scene.random.pick(['kill', 'crash']), scene.random.below(1000)),
  },
  'killed follower': {
    run(scene) {
      const follower = scene.random.pick(scene.world.members.filter(member => member !== scene.leader));
      return restart(scene, follower, 'crash', scene.random.below(500));
    },
  },
  'partitioned leader': {
    interrupts: true,
    run: ({ world, leader, random }) => cutOff(world, world.members.indexOf(leader), random.pick([200, 1500]), false),
  },
  'transferred leader': {
    causes: HANDOVER,
    interrupts: true,
    run({ world, leader, random }) {
      const { id } = random.pick(world.members.filter(member => member !== leader));
      return retried(world, async () => world.leader()?.id === id || world.cluster.transfer(id));
    },
  },
  // A step has no time limit, so only its client can end a build whose thread hangs.
  'hanging thread': {
    interrupts: true,
    async run({ world, leader, cancel }) {
      const { threads } = leader.host;
      let hangs = 2;
      threads.shouldHang = () => hangs-- > 0;
      await world.sleep(2000);
      threads.shouldHang = () => false;
      cancel();
    },
  },
  'slow threads': {
    causes: /need the write lock for more than|time limit/,
    async run({ world, leader, random }) {
      const { threads } = leader.host;
      const delayMs = random.pick([20, 200, 600]);
      let delays = 10;
      threads.clockReadMs = () => (delays-- > 0 ? delayMs : 0);
      await world.sleep(1500);
      threads.clockReadMs = () => 0;
    },
  },
  'canceled client': { interrupts: true, run: async ({ cancel }) => cancel() },
};
