/**
 * What operators and their scripts do by mistake. An accident knows nothing about how the cluster detects it.
 *
 * - Files of a running node are removed, or moved aside and put back. A node is started without its snapshots.
 * - A disk or the archive hangs. A permission on the archive is missing, or archived objects are removed.
 * - Files lose their permissions. The followers lose their link or their write access to the archive, or get a low size
 *   limit. If `status` misses that, the leader is killed.
 * - Clocks jump by years. An old image is started, with or without its old clock.
 * - A clone runs with the same settings, a node runs with other flags, or the secret is rotated, also during an outage.
 */

import { createHash } from 'node:crypto';
import type { Client } from '../../../src/client/client.ts';
import { DqliteError, messageOf } from '../../../src/base/lib/errors.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { resolvePath } from '../../../src/base/simulation/disk.ts';
import type { Directory } from '../../../src/base/simulation/directory.ts';
import type { Disk } from '../../../src/base/simulation/index.ts';
import { Violation } from '../history.ts';
import { DIRECTORY } from '../node-world.ts';
import { rowsIn } from './checks.ts';
import { DATABASE, TABLE, type Machine, type Site } from './site.ts';

export const HOUR_MS = 3_600_000;
export const DAY_MS: number = 24 * HOUR_MS;
const YEAR_MS = 365 * DAY_MS;
/** How long faults may go unnoticed, as docs/operations/troubleshooting.md states it. */
export const FILE_NOTICE_MS = 10_000;
export const ARCHIVE_NOTICE_MS = 90_000;
const IDLE_ARCHIVE_NOTICE_MS = 330_000;
export const ARCHIVE_WRITE_NOTICE_MS: number = HOUR_MS;
export const START_NOTICE_MS = 15_000;
/** The documented 15 s and three election timeouts. */
export const LINK_NOTICE_MS = 33_000;
const FAILOVER_MS = 60_000;
const RELOAD_MS = 60_000;

export interface Scene {
  readonly site: Site;
  readonly random: SeededRandom;
  /** The disks of all machines at an earlier time. */
  readonly image: readonly Disk[];
  /** Tries to write a few rows. The same client first runs `mistake`, whose errors it ignores. */
  write(mistake?: string): Promise<void>;
  /** Waits for as long as the fault may go unnoticed. Then tests the cluster if it reports that it is healthy. */
  observe(noticeMs?: number): Promise<void>;
  /** Advances time in one jump. */
  skip(ms: number): Promise<void>;
  /** Rows that are not in the image may be missing from now on. */
  revertToImage(): void;
  /** The last acknowledged write must stay a restore point. */
  keepRestorePoint(): void;
  /** Earlier restore points may be missing from now on. */
  forgetHistory(): void;
}

export interface Accident {
  readonly needs?: 'archive' | 'secret';
  /** Whether the cluster may stay unhealthy afterwards, until an operator repairs it. */
  readonly isLasting?: boolean;
  happen(scene: Scene): Promise<void>;
}

export function secretFrom(random: SeededRandom): string {
  const bytes = new Uint8Array(32);
  random.fill(bytes);
  return `dqlite-secret-${Buffer.from(bytes).toString('base64url')}`;
}

const folderOf = ({ host }: Machine): Directory => host.files.disk.directory(resolvePath(DIRECTORY))!;

/** Moves files out of the data directory. Returns a function that puts them back, over any new files. */
function moveAside(machine: Machine, names: readonly string[]): () => void {
  const change = (files: Parameters<Directory['change']>[0]): void => {
    const folder = folderOf(machine);
    folder.change(files);
    folder.markSynced(folder.lastChange);
  };
  const files = names.map(name => [name, folderOf(machine).get(name)] as const);
  change(names.map(name => [name, undefined]));
  return () => change(files);
}

/** One file, all files of its kind, or all empty files. */
function someFiles(machine: Machine, random: SeededRandom): string[] {
  const folder = folderOf(machine);
  const names = folder.names.toSorted();
  const one = random.pick(names);
  const kindOf = (name: string): string => name.replaceAll(/\d+/g, '');
  const empty = names.filter(name => folder.get(name)!.size === 0);
  return random.pick([[one], [one], names.filter(name => kindOf(name) === kindOf(one)), empty]);
}

function digestOf(machine: Machine): string {
  const folder = folderOf(machine);
  const digests = folder.names.toSorted().map(name => {
    const bytes = new Uint8Array(folder.get(name)!.size);
    folder.get(name)!.read(bytes, 0);
    return `${name} ${bytes.length} ${createHash('sha256').update(bytes).digest('hex').slice(0, 8)}`;
  });
  return digests.join(', ');
}

async function restart(machine: Machine, random: SeededRandom): Promise<void> {
  if (random.chance(0.5)) machine.kill();
  else await machine.stop();
  await machine.start();
}

async function rotateSecret({ site, random, write }: Scene): Promise<void> {
  const [old, fresh] = [site.secret!, secretFrom(random)];
  for (const lines of [[old, fresh], [fresh, old], [fresh]]) {
    site.setSecret(lines.join('\n'));
    if (random.chance(0.3)) await write();
    await site.world.sleep(random.pick([1000, 20_000]));
  }
}

/** Deletes the database, and loads its rows again under another leader. Then the first leader uses the new tables. */
async function reload({ site }: Scene, tables: readonly string[]): Promise<void> {
  const run = <Result>(work: (db: Client) => Promise<Result>): Promise<Result> => site.withClient(work, RELOAD_MS);
  const rows = await run(rowsIn);
  const { id } = await run(db => db.cluster.leader());
  const nodes = site.machines.map(({ node }) => node!);
  const other = nodes.find(node => node.id !== id)?.id;
  // After a disk has hung, the target can still wait for a write. Each attempt takes an election timeout.
  const transfer = (to: bigint, attempts = 60): Promise<unknown> =>
    run(db => db.cluster.transfer(to)).catch((error: unknown) => {
      if (attempts === 1 || !String(error).includes('no connection to remote server')) throw error;
      return transfer(to, attempts - 1);
    });
  // A local reader keeps the database open on the first leader.
  const reader = await nodes.find(node => node.id === id)!.connect(DATABASE, { reads: 'local' });
  await rowsIn(reader);
  await run(db => db.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT'));
  if (other !== undefined) await transfer(other);
  const inserts = rows.map(row => `INSERT INTO t VALUES (${row}, NULL)`);
  await run(db => db.exec(['BEGIN', ...tables, ...inserts, 'COMMIT'].join(';')));
  if (other !== undefined) await transfer(id);
  await run(db => db.exec('DELETE FROM scratch'));
  await reader.close();
}

const followersOf = ({ machines }: Site): Machine[] => machines.filter(({ node }) => node?.isLeader === false);

/** Waits for as long as the fault may go unnoticed. If the cluster then reports health, a failover must leave it fully working. */
async function observeFailover({ site }: Scene, noticeMs: number): Promise<void> {
  await site.world.sleep(noticeMs);
  const leader = site.machines.find(({ node }) => node?.isLeader === true);
  if (leader === undefined || !(await site.status()).isHealthy) return;
  leader.kill();
  const grow = 'CREATE TABLE growth AS SELECT zeroblob(1000000); DROP TABLE growth';
  await site
    .withClient(db => db.exec(grow), FAILOVER_MS)
    .catch((error: unknown) => {
      throw new Violation(`healthy, but a write after a failover fails: ${messageOf(error)}`);
    });
  await site.world.sleep(FAILOVER_MS);
  const problem = (await site.status()).archive?.problem;
  if (problem !== undefined) throw new Violation(`healthy, but archiving after a failover fails: ${problem}`);
  await leader.start();
}

const anyError = (random: SeededRandom): number => random.pick([-1, 1]) * random.pick([40 * DAY_MS, 3 * YEAR_MS]);

export const ACCIDENTS: Readonly<Record<string, Accident>> = {
  'a node restarts': {
    happen: ({ site, random }) => restart(random.pick(site.machines), random),
  },
  'files are removed': {
    isLasting: true,
    async happen({ site, random, write, observe }) {
      const machine = random.pick(site.machines);
      const names = someFiles(machine, random);
      site.world.trace(`${machine.name} loses ${names.join()}`);
      moveAside(machine, names);
      if (random.chance(0.7)) await write();
      await observe(FILE_NOTICE_MS);
    },
  },
  'files are moved aside and put back': {
    isLasting: true,
    async happen({ site, random, write, observe }) {
      const machine = random.pick(site.machines);
      const names = someFiles(machine, random);
      site.world.trace(`${machine.name} loses ${names.join()} for a while`);
      const putBack = moveAside(machine, names);
      if (random.chance(0.7)) await write();
      if (random.chance(0.5)) await observe(FILE_NOTICE_MS);
      putBack();
      await observe(FILE_NOTICE_MS);
    },
  },
  'a node is started without its snapshots': {
    isLasting: true,
    async happen({ site, random }) {
      const machine = random.pick(site.machines);
      await machine.stop();
      const names = folderOf(machine).names.filter(name => name.startsWith('snapshot-'));
      const putBack = moveAside(machine, names);
      const before = digestOf(machine);
      try {
        await machine.start();
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error;
        const after = digestOf(machine);
        if (after !== before) throw new Violation(`a refused start has changed [${before}] into [${after}]`);
        putBack();
        await machine.start();
      }
    },
  },
  'a disk hangs': {
    async happen({ site, random, write, observe }) {
      const machine = random.pick(site.machines);
      machine.diskDelayMs = 40_000;
      await write();
      await observe();
      machine.diskDelayMs = 0;
    },
  },
  'a clock jumps': {
    async happen({ site, random, write, observe, skip }) {
      const machines = random.chance(0.5) ? site.machines : [random.pick(site.machines)];
      const errorMs = anyError(random);
      site.world.trace(`the clocks of ${machines.length} machines are off by ${errorMs / DAY_MS} days`);
      for (const machine of machines) machine.setClockError(errorMs);
      if (random.chance(0.5)) await restart(random.pick(machines), random);
      for (let hours = random.pick([0, 2]); hours > 0; hours--) await skip(HOUR_MS);
      await write();
      await observe();
      for (const machine of machines) machine.setClockError(0);
    },
  },
  'an old image is started': {
    isLasting: true,
    async happen({ site, random, image, write, skip, revertToImage }) {
      const machines = random.chance(0.5) ? site.machines : [random.pick(site.machines)];
      if (machines.length === site.machines.length) revertToImage();
      for (const machine of machines) {
        machine.mount(image[site.machines.indexOf(machine)]!.clone().disk);
        machine.setClockError(random.pick([0, -40 * DAY_MS]));
      }
      await Promise.all(machines.map(machine => machine.start()));
      await write();
      await site.world.sleep(random.pick([5000, 150_000]));
      for (const machine of machines) machine.setClockError(0);
      await skip(HOUR_MS);
    },
  },
  'a clone runs with the same settings': {
    needs: 'archive',
    async happen({ site, random, write, observe }) {
      const clone = site.another('clone', site.options.store, {
        settings: { ...site.options.settings, archive: { to: 'archive', autoRestore: true } },
      });
      for (const machine of clone.machines) machine.setClockError(random.pick([0, DAY_MS]));
      try {
        await Promise.all(clone.machines.map(machine => machine.start()));
        if (random.chance(0.5)) await write();
        await site.world.sleep(5000);
        await clone.withClient(db => db.exec('INSERT OR IGNORE INTO t VALUES (-1, NULL)'), 30_000);
        await site.world.sleep(random.pick([5000, 100_000]));
      } catch (error) {
        // This clone fails if there was an earlier one.
        if (!(error instanceof DqliteError)) throw error;
      }
      clone.destroy();
      await observe(IDLE_ARCHIVE_NOTICE_MS);
    },
    isLasting: true,
  },
  'the secret is rotated': {
    needs: 'secret',
    // An operator who does not wait for `status` may remove the old secret too early.
    isLasting: true,
    async happen(scene) {
      const { site, random, observe } = scene;
      const { store } = site.options;
      if (random.chance(0.4)) store.denied = ['list', 'read', 'write', 'remove'];
      await rotateSecret(scene);
      if (random.chance(0.5)) await Promise.all(site.machines.map(machine => restart(machine, random)));
      store.denied = [];
      await observe();
    },
  },
  'a node runs with other flags': {
    needs: 'archive',
    async happen({ site, random, write, observe, skip }) {
      const machine = random.pick(site.machines);
      // A single node's flags are the cluster's.
      if (site.machines.length === 1) return;
      machine.flags = { archive: random.pick([undefined, { to: 'archive', days: 1 }]) };
      await restart(machine, random);
      for (let days = 3; days > 0; days--) {
        const leader = site.machines.find(({ node }) => node?.isLeader === true);
        if (leader !== undefined && leader !== machine) await restart(leader, random);
        await write();
        await skip(DAY_MS);
      }
      await observe();
      machine.flags = {};
      await restart(machine, random);
    },
  },
  'a permission is missing': {
    needs: 'archive',
    async happen({ site, random, write, observe, keepRestorePoint }) {
      const { store } = site.options;
      store.denied = random.pick([['write'], ['remove'], ['list'], ['read'], ['list', 'read', 'write', 'remove']]);
      await write();
      keepRestorePoint();
      await write();
      if (random.chance(0.7)) await restart(random.pick(site.machines), random);
      await observe();
      store.denied = [];
    },
  },
  'all nodes restart during an archive outage': {
    needs: 'archive',
    async happen({ site, random, write, keepRestorePoint }) {
      const { store } = site.options;
      store.denied = ['list', 'read', 'write', 'remove'];
      await write();
      keepRestorePoint();
      await write();
      for (const machine of site.machines) await restart(machine, random);
      store.denied = [];
    },
  },
  'the archive hangs': {
    needs: 'archive',
    async happen({ site, random, write, observe }) {
      const { store } = site.options;
      const hangMs = random.pick([20_000, 200_000]);
      const hang = (store.hang = site.world.sleep(hangMs));
      await write();
      if (random.chance(0.3)) await restart(random.pick(site.machines), random);
      await site.world.sleep(hangMs / 2);
      await observe();
      await hang;
    },
  },
  'archived objects are removed': {
    needs: 'archive',
    async happen({ site, random, write, observe, forgetHistory }) {
      const { stored } = site.options.store;
      const earlier = new Set(stored.keys());
      if (random.chance(0.5)) await write();
      await site.world.sleep(2000);
      const names = [...stored.keys()];
      const lost = random.pick([[random.pick(names)], names, names.filter(name => !earlier.has(name))]);
      site.world.trace(`the archive loses ${lost.join()}`);
      for (const name of lost) stored.delete(name);
      forgetHistory();
      const isIdle = random.chance(0.3);
      if (!isIdle) await write();
      await observe(isIdle ? IDLE_ARCHIVE_NOTICE_MS : ARCHIVE_NOTICE_MS);
    },
  },
  'files lose their permissions': {
    // A node that has needed one of the files may stop.
    isLasting: true,
    async happen({ site, random, observe }) {
      const machine = random.pick(site.machines);
      machine.host.files.disk.deniedPaths = someFiles(machine, random).map(name => resolvePath(`${DIRECTORY}/${name}`));
      await observe(START_NOTICE_MS);
      machine.host.files.disk.deniedPaths = [];
    },
  },
  'a firewall separates the followers': {
    async happen(scene) {
      const [one, other] = followersOf(scene.site);
      if (one === undefined || other === undefined) return;
      scene.site.network.block(one.name, other.name);
      await observeFailover(scene, LINK_NOTICE_MS);
      scene.site.network.heal();
    },
  },
  'the followers lose write access to the archive': {
    needs: 'archive',
    async happen(scene) {
      const { store } = scene.site.options;
      store.readOnlyFor = followersOf(scene.site);
      if (store.readOnlyFor.length > 0) await observeFailover(scene, ARCHIVE_WRITE_NOTICE_MS);
      store.readOnlyFor = [];
    },
  },
  'the followers get a size limit that the data exceeds': {
    async happen(scene) {
      const { site, random } = scene;
      const followers = followersOf(site);
      const restartWith = async (flags: Machine['flags']): Promise<void> => {
        for (const machine of followers) {
          machine.flags = flags;
          await restart(machine, random);
        }
      };
      await restartWith({ engine: { ...site.options.settings.engine, maxDatabaseBytes: 4096 } });
      if (followers.length > 0) await observeFailover(scene, START_NOTICE_MS);
      await restartWith({});
    },
  },
  'a script leaves its transaction open': {
    happen: ({ random, write }) =>
      write(random.pick(['BEGIN; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s', 'BEGIN; COMMIT; SAVEPOINT s'])),
  },
  'the database is deleted and loaded again': {
    async happen(scene) {
      const tables = [TABLE, 'CREATE TABLE scratch (n INTEGER PRIMARY KEY)'];
      for (const order of [tables, tables.toReversed()]) await reload(scene, order);
      // Within the archive's lag, a restore may return the empty database.
      await scene.site.world.sleep(ARCHIVE_NOTICE_MS);
    },
  },
};
