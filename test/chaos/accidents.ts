/**
 * Operators' accidents on real machines, one at a time: a file is removed, or moved aside and put back; a clock jumps
 * by years; a node runs with other flags; a copy of the cluster shares the archive; and the archive hangs, cannot be
 * written, or is emptied. A run shorter than 60 s has one accident. The simulator has more kinds
 * (test/simulation/health).
 *
 * Whenever `status` then says "healthy", the test restores the archive, kills and restarts the affected node, and
 * checks the result (design rules, "Health").
 */

import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClusterStatus } from '../../src/client/cluster/index.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { Node } from '../../src/node/index.ts';
import { openPast } from '../../src/recovery/point-in-time/index.ts';
import { ARCHIVE_NOTICE_MS, DAY_MS, FILE_NOTICE_MS } from '../simulation/health/accidents.ts';
import { Violation } from '../simulation/history.ts';
import type { SteadyWriter } from '../support/cluster/steady-writer.ts';
import type { Machine } from './machine.ts';

export interface Scene {
  /** Accidents happen to the first machine, which must run `serve`. */
  readonly machines: readonly Machine[];
  readonly folder: string;
  readonly archive: string;
  readonly random: SeededRandom;
  readonly writer: SteadyWriter;
  /** The name of the writer's database. */
  readonly database: string;
  readonly status: () => Promise<ClusterStatus>;
  /** Resolves when all machines are members and the cluster is healthy. */
  readonly whole: () => Promise<ClusterStatus>;
  readonly count: (what: string) => void;
}

interface Accident {
  /** How long the fault may go unnoticed. */
  readonly noticeMs: number;
  /** May return a function that ends the fault. */
  happen(scene: Scene, machine: Machine): Promise<Repair | void> | Repair | void;
}

type Repair = () => Promise<void> | void;

/** A restore that is tested must contain rows that are about this old. */
const RECENT_MS = 2000;
const CLONE_ADDRESS = '127.0.0.1:9101';

/** Without its lock file a node stops, by design. */
function anyFile({ directory }: Machine, random: SeededRandom): string {
  const names = readdirSync(directory).filter(name => name !== 'dqlite-node-lock');
  return path.join(directory, random.pick(names.toSorted()));
}

function childrenOf(pid: number): number[] {
  const lists = readdirSync(`/proc/${pid}/task`).map(id => readFileSync(`/proc/${pid}/task/${id}/children`, 'utf8'));
  return lists.flatMap(list => list.match(/\d+/g) ?? []).map(Number);
}

async function restartWith(machine: Machine, edit: Machine['editCommand']): Promise<Repair> {
  const restart = async (editCommand: Machine['editCommand']): Promise<void> => {
    await machine.stop();
    machine.editCommand = editCommand;
    await machine.start();
  };
  await restart(edit);
  return () => restart(command => command);
}

const MACHINE_ACCIDENTS: Readonly<Record<string, Accident>> = {
  'a file is removed': {
    noticeMs: FILE_NOTICE_MS,
    happen: ({ random }, machine) => rmSync(anyFile(machine, random), { recursive: true, force: true }),
  },
  'a file is moved aside and put back': {
    noticeMs: FILE_NOTICE_MS,
    async happen({ random, folder, writer }, machine) {
      const [file, aside] = [anyFile(machine, random), path.join(folder, 'aside')];
      try {
        renameSync(file, aside);
      } catch (error) {
        // The node has just removed it.
        if ((error as NodeJS.ErrnoException).code === 'ENOENT') return;
        throw error;
      }
      await writer.more(100);
      renameSync(aside, file);
    },
  },
  'a clock jumps': {
    noticeMs: 0,
    happen({ random, folder }, machine) {
      const preload = path.join(folder, 'clock.cjs');
      const errorMs = random.pick([-1000, 1000]) * DAY_MS;
      writeFileSync(preload, `const { now } = Date; Date.now = () => now() + ${errorMs};`);
      return restartWith(machine, command => command.toSpliced(1, 0, '--require', preload));
    },
  },
  'a node runs with other flags': {
    noticeMs: 0,
    happen({ random }, machine) {
      const withoutArchive = (command: string[]): string[] => command.toSpliced(command.indexOf('--archive'), 2);
      return restartWith(machine, random.chance(0.5) ? withoutArchive : command => [...command, '--archive-days', '1']);
    },
  },
};

const ACCIDENTS: Readonly<Record<string, Accident>> = {
  ...MACHINE_ACCIDENTS,
  'a copy of the cluster shares the archive': {
    noticeMs: 0,
    async happen({ archive, folder, database, status }) {
      const directory = path.join(folder, 'clone');
      const past = await openPast({ archive, cluster: (await status()).cluster });
      await past.saveDirectory(directory, CLONE_ADDRESS).finally(() => past.close());
      const clone = await Node.start({ address: CLONE_ADDRESS, directory, archive, stderrLevel: 'silent' });
      const db = await clone.connect(database);
      await db.exec('DELETE FROM row').finally(() => db.close());
      return () => clone.close();
    },
  },
  'the archive hangs': {
    noticeMs: ARCHIVE_NOTICE_MS / 3,
    happen() {
      // Each node accesses an archive directory through a child process.
      const helpers = childrenOf(process.pid).flatMap(childrenOf);
      if (helpers.length === 0) throw new Error('no node has a process that accesses the archive');
      for (const pid of helpers) process.kill(pid, 'SIGSTOP');
      return () => helpers.forEach(pid => process.kill(pid, 'SIGCONT'));
    },
  },
  'the archive cannot be written': {
    noticeMs: FILE_NOTICE_MS,
    happen({ archive }) {
      // Permissions would not stop root, so a file takes the place of the directory.
      renameSync(archive, `${archive}-aside`);
      writeFileSync(archive, '');
      return () => {
        rmSync(archive);
        renameSync(`${archive}-aside`, archive);
      };
    },
  },
  'the archive is emptied': {
    noticeMs: ARCHIVE_NOTICE_MS,
    happen({ archive }) {
      // Removing the files one by one would race with the nodes' writes.
      renameSync(archive, `${archive}-lost`);
      mkdirSync(archive);
    },
  },
};

export class Accidents {
  readonly #scene: Scene;
  /** How many rows had been acknowledged at some earlier times. */
  readonly #progress: { readonly ms: number; readonly rows: number }[] = [];

  constructor(scene: Scene) {
    this.#scene = scene;
  }

  haveOne(): Promise<void> {
    return this.#have(this.#scene.random.pick(Object.keys(MACHINE_ACCIDENTS)));
  }

  async haveAll(): Promise<void> {
    for (const name of Object.keys(ACCIDENTS)) await this.#have(name);
  }

  async #have(name: string): Promise<void> {
    const { machines, writer, status, whole, count } = this.#scene;
    const [machine, accident] = [machines[0]!, ACCIDENTS[name]!];
    count(name);
    this.#noteProgress();
    const repair = await accident.happen(this.#scene, machine);
    await writer.more(10);
    await sleep(accident.noticeMs);
    const { restartBlockers } = await this.#test(name, status);
    if (repair !== undefined) await repair();
    else if (restartBlockers.length > 0) {
      await machine.kill();
      machine.wipe();
      await machine.start();
    }
    await this.#test(name, whole);
  }

  #noteProgress(): void {
    this.#progress.push({ ms: performance.now(), rows: this.#scene.writer.acknowledged.length });
  }

  async #test(accident: string, ask: () => Promise<ClusterStatus>): Promise<ClusterStatus> {
    const { machines, count } = this.#scene;
    this.#noteProgress();
    await sleep(RECENT_MS);
    const askedMs = performance.now();
    const status = await ask();
    count(status.isHealthy ? 'healthy after an accident' : 'unhealthy after an accident');
    if (!status.isHealthy) return status;
    const archivedMs = askedMs - status.archive!.lagMs;
    const missing = await this.#missingRows(status, this.#progress.findLast(({ ms }) => ms < archivedMs)?.rows ?? 0);
    if (missing > 0) throw new Violation(`healthy after "${accident}", but a restore is missing ${missing} rows`);
    const machine = machines[0]!;
    const { id } = machine;
    await machine.kill();
    await machine.start();
    await this.#scene.whole();
    if (machine.id !== id) throw new Violation(`healthy after "${accident}", but ${machine.name} has lost its data`);
    return status;
  }

  /** Restores the archive, and looks for the first `rows` acknowledged rows. */
  async #missingRows({ cluster }: ClusterStatus, rows: number): Promise<number> {
    const { archive, database, writer } = this.#scene;
    const past = await openPast({ archive, cluster });
    try {
      const found = await past.connect(database).query<{ number: number }>('SELECT number FROM row');
      const numbers = new Set(found.map(({ number }) => number));
      return writer.acknowledged.slice(0, rows).filter(number => !numbers.has(number)).length;
    } finally {
      await past.close();
    }
  }
}
