/**
 * `npm run chaos -- --supervisor`: an application under `dqlite-node run` on three machines. It counts in memory, so a
 * write of an old instance stores a number twice. It also writes rows and files that refer to each other.
 *
 * Each round kills, pauses or partitions the active machine's supervisor, guard, application or several of them, or
 * hangs its disk, and prints how long the failover took. Exactly one instance must survive, with every acknowledged
 * write. Just before each fault, the application deletes and creates databases, and its directory must list exactly the
 * remaining ones afterwards.
 *
 * Operators' mistakes are among the faults:
 *
 * - A standby has other globs, databases or environment variables, or changed files.
 * - A standby or the active machine has a wrong `--replicate` path, or no hook.
 * - A file is over the limit, or is a symbolic link.
 *
 * Each mistake must show in `status` or be harmless. As soon as `status` is healthy again, the active machine is
 * killed, and everything that was acknowledged must be on the next one.
 */

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '../../src/client/index.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { createSecret, createClientHost, nodejsHost } from '../../src/base/host/index.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { Child } from '../support/child.ts';
import { FaultyDisk } from '../support/faults/faulty-disk.ts';
import { MAIN } from '../support/paths.ts';
import type { Accounts } from '../support/supervision/accounts.ts';
import { checkCounts, isAlive, SupervisedMachine, type Launch } from '../support/supervision/machine.ts';
import type { Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { Documents } from './documents.ts';
import { Lan } from './lan.ts';

const NAMES = ['m1', 'm2', 'm3'];
const PORT = 9001;
const RECOVERY_MS = 120_000;
const MOVE_MS = 60_000;
const ACCOUNTS = ['--replicate', 'accounts/*.db', '--allow-delete', '--file-age-seconds', '4'];
const FILES = ['--replicate-files', 'files/**'];
const OTHER_FILES = 'different --replicate-files';
const WRONG_PATH: Launch = { databases: ['--replicate', 'wrong/app.db'] };
const DATABASE_VARIABLE = 'COUNTER_DATABASE_FILE';
const NO_HOOK: Launch = { wrapper: ['env', 'NODE_OPTIONS='] };

export interface SupervisedOptions {
  readonly seconds: number;
  readonly seed: number;
  /** Selects the faults by name. */
  readonly only: RegExp | undefined;
  readonly folder: string;
  readonly report: (line: string) => void;
}

interface Active {
  readonly machine: SupervisedMachine;
  readonly epoch: number;
  readonly supervisor: number;
  readonly guard: number;
  readonly application: number;
}

/** Resolves with a function that ends the fault, if it needs one. */
type Fault = (active: Active) => Promise<(() => unknown) | void>;

function signal(name: NodeJS.Signals, ...pids: number[]): void {
  for (const pid of pids) {
    try {
      process.kill(pid, name);
    } catch {
      // The guard or the fence has terminated it.
    }
  }
}

function pause(...pids: number[]): () => void {
  signal('SIGSTOP', ...pids);
  return () => signal('SIGCONT', ...pids);
}

export class SupervisedChaos {
  readonly counts: Record<string, number> = {};
  readonly #scope: Scope;
  readonly #options: SupervisedOptions;
  readonly #random: SeededRandom;
  readonly #secretFile: string;
  readonly #acknowledged: number[] = [];
  readonly #documents = new Documents();
  /** The files that other programs have written on the active machine. Each contains its name. */
  readonly #foreignFiles = new Set<string>();
  readonly #accounts: Accounts = {};
  /** The disk of each machine's data directory, by name. */
  readonly #disks = new Map<string, FaultyDisk>();
  #machines: readonly SupervisedMachine[] = [];
  #lan: Lan | undefined = undefined;
  #isOver = false;

  constructor(scope: Scope, options: SupervisedOptions) {
    this.#scope = scope;
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
    this.#secretFile = path.join(options.folder, 'cluster.secret');
  }

  async run(): Promise<void> {
    const { folder } = this.#options;
    writeFileSync(this.#secretFile, createSecret(), { mode: 0o600 });
    const lan = (this.#lan = await Lan.create(NAMES));
    for (const name of NAMES) this.#disks.set(name, new FaultyDisk(path.join(folder, name, 'dqlite-data'), folder));
    this.#machines = NAMES.map(
      name =>
        new SupervisedMachine(this.#scope, {
          ...{ name, directory: path.join(folder, name), host: lan.address(name), port: PORT },
          ...{
            args: ['--secret-file', this.#secretFile, ...ACCOUNTS, ...FILES],
            env: { ...this.#disks.get(name)!.env, WRITE_MS: '50', [DATABASE_VARIABLE]: 'app.db' },
            prefix: ['ip', ...lan.place(name)],
          },
        }),
    );
    try {
      await this.#play();
    } finally {
      this.#isOver = true;
      for (const { name, children } of this.#machines) {
        writeFileSync(path.join(folder, `${name}.log`), children.map(({ stderr }) => stderr).join('\n'));
      }
    }
  }

  async #play(): Promise<void> {
    for (const machine of this.#machines) {
      machine.start(this.#machines);
      void this.#request(machine);
    }
    let active = await this.#settled();
    const names = Object.keys(this.#faults).filter(name => this.#options.only?.test(name) ?? true);
    assert.ok(names.length > 0, `no fault matches ${this.#options.only}`);
    const endMs = performance.now() + this.#options.seconds * 1000;
    for (let round = this.#random.below(names.length); performance.now() < endMs; round++) {
      await sleep(this.#random.below(1000));
      await this.#changeAccounts(active, round);
      await this.#inject(names[round % names.length]!, active);
      active = await this.#settled();
      await this.#verify(active);
    }
    this.counts['acknowledged writes'] = this.#acknowledged.length;
    this.counts['acknowledged changes of documents'] = this.#documents.acknowledged;
  }

  /** Deletes and creates databases just before a fault, so that the other machines have outdated copies, or none. */
  async #changeAccounts(active: Active, owner: number): Promise<void> {
    for (const name of ['a.db', 'b.db', 'c.db']) {
      if (name in this.#accounts && this.#random.below(3) > 0) {
        delete this.#accounts[name];
        await this.#checkAccounts(active, `/${name}/delete`);
        this.counts['deleted databases'] = (this.counts['deleted databases'] ?? 0) + 1;
      }
      if (name in this.#accounts || this.#random.below(3) === 0) continue;
      this.#accounts[name] = [owner];
      await this.#checkAccounts(active, `/${name}/${owner}`);
    }
  }

  /** Repeats a request until it succeeds, and compares the accounts that the application then finds in its directory. */
  async #checkAccounts({ machine }: Active, request = ''): Promise<void> {
    let found: Accounts | undefined;
    const isAnswered = async (): Promise<boolean> =>
      (found = (await machine.ask(`/accounts${request}`).catch(() => undefined))?.accounts) !== undefined;
    await until(isAnswered, `the application answers /accounts${request}`, RECOVERY_MS);
    assert.deepEqual(
      found,
      this.#accounts,
      'an account is missing, has come back, or has the data of an earlier owner',
    );
  }

  async #inject(name: string, active: Active): Promise<void> {
    this.counts[name] = (this.counts[name] ?? 0) + 1;
    const startMs = Date.now();
    const end = await this.#faults[name]!(active);
    const next = (): number | undefined =>
      this.#machines.flatMap(machine => machine.startMsAfter(active.epoch) ?? [])[0];
    // The supervisor does not notice a paused application.
    if (name === 'application paused') await sleep(this.#random.below(2000));
    else await until(() => next() !== undefined, `a new instance after: ${name}`, RECOVERY_MS);
    const outcome = next() === undefined ? 'no failover' : `a new instance was started after ${next()! - startMs} ms`;
    this.#options.report(`${name} on ${active.machine.name}: ${outcome}`);
    // The old instance must return while a new one is already writing.
    if (end !== undefined) await this.#written();
    await end?.();
    for (const machine of this.#machines) {
      const { process: child } = machine.supervisor;
      if (child.exitCode !== null || child.signalCode !== null) machine.start(this.#machines);
    }
  }

  async #written(): Promise<void> {
    const count = this.#acknowledged.length;
    for (let waits = 0; waits < 50 && this.#acknowledged.length === count; waits++) await sleep(100);
  }

  readonly #faults: Readonly<Record<string, Fault>> = {
    'supervisor killed': async ({ supervisor }) => signal('SIGKILL', supervisor),
    'supervisor and guard paused': async ({ supervisor, guard }) => pause(guard, supervisor),
    'application killed': async ({ application }) => signal('SIGKILL', application),
    'machine partitioned': ({ machine }) => this.#partition(machine),
    'supervisor and guard killed': async ({ supervisor, guard }) => signal('SIGKILL', guard, supervisor),
    'application paused': async ({ application }) => pause(application),
    'all killed': async ({ supervisor, guard, application }) => signal('SIGKILL', application, guard, supervisor),
    'all paused': async ({ supervisor, guard, application }) => {
      pause(application, guard, supervisor);
      // The application wakes first, so that only the fence can stop it.
      return async () => {
        signal('SIGCONT', application);
        await until(() => !isAlive(application), 'the fenced application ends', RECOVERY_MS);
        signal('SIGCONT', guard, supervisor);
      };
    },
    'supervisor paused': async ({ supervisor }) => pause(supervisor),
    'disk hangs': active => this.#breakDisk(active, disk => disk.hang()),
    'disk hangs gradually': active => this.#breakDisk(active, disk => disk.hangGradually()),
    'disk hangs on writes': active => this.#breakDisk(active, disk => disk.hangWrites()),
    'file written without the hook': async ({ machine, application }) => {
      const file = path.join(machine.directory, 'app.db');
      writeFileSync(file, 'a write that bypassed the cluster');
      await until(() => !isAlive(application), 'the application is suspended', RECOVERY_MS);
      const host = createClientHost(nodejsHost(), { secretFile: this.#secretFile });
      const isShown = async (): Promise<boolean> => {
        const { problems, mayFail } = await clusterStatus(host, this.#servers);
        return mayFail === 1 && problems.some(problem => problem.includes('suspended on all machines'));
      };
      await until(isShown, 'status shows the suspension, and all voters', RECOVERY_MS);
      rmSync(file);
    },
    'supervisor stopped': async ({ machine: { supervisor } }) => {
      supervisor.signal('SIGTERM');
      assert.equal((await supervisor.end()).code, 0);
    },
    'standby without --replicate-files': active => this.#misconfigure(active, this.#with(ACCOUNTS), OTHER_FILES),
    'standby with another glob': active =>
      this.#misconfigure(active, this.#with(ACCOUNTS, ['--replicate-files', 'files/*']), OTHER_FILES),
    'standby with files declared as local': active =>
      this.#misconfigure(active, this.#with(ACCOUNTS, FILES, ['--local', 'files/1*/**']), OTHER_FILES),
    'standby with a database declared as local': active =>
      this.#misconfigure(active, this.#with(ACCOUNTS, FILES, ['--local', 'accounts/z.db']), 'different --replicate or'),
    'standby without --replicate': active =>
      this.#misconfigure(active, { ...this.#with(FILES), databases: [] }, 'different --replicate or'),
    'standby with a wrong path': active => this.#misconfigure(active, WRONG_PATH, 'other replicated paths'),
    'standby with another database in a variable': active =>
      this.#misconfigure(active, { env: { [DATABASE_VARIABLE]: 'other.db' } }, DATABASE_VARIABLE),
    'standby without the hook': active => this.#misconfigure(active, NO_HOOK, 'another command'),
    'active machine with a wrong path': active => this.#moveToMistake(active, WRONG_PATH, 'other replicated paths'),
    'active machine without the hook': active => this.#moveToMistake(active, NO_HOOK, 'another command'),
    'file over the limit': active => this.#writeForeign(active, file => writeFileSync(file, Buffer.alloc(2 ** 24 + 1))),
    'symbolic link among the files': active => this.#writeForeign(active, file => symlinkSync('../app.db', file)),
    'files of the standbys changed': async active => {
      for (const { directory } of this.#machines.filter(machine => machine !== active.machine)) {
        rmSync(path.join(directory, 'files'), { recursive: true, force: true });
        for (const id of [0, 1, 2, 3, 4, 5]) {
          mkdirSync(path.join(directory, `files/${id}`), { recursive: true });
          writeFileSync(path.join(directory, `files/${id}/text`), 'changed on a standby');
        }
      }
      await this.#killWhenHealthy();
    },
  };

  #with(...options: (readonly string[])[]): Launch {
    return { args: ['--secret-file', this.#secretFile, ...options.flat()] };
  }

  #standbyOf(active: Active): SupervisedMachine {
    return this.#machines.filter(machine => machine !== active.machine)[this.#random.below(2)]!;
  }

  async #restart(machine: SupervisedMachine, launch?: Launch): Promise<void> {
    machine.supervisor.signal('SIGKILL');
    await machine.supervisor.end();
    machine.start(this.#machines, launch);
  }

  /** A mistake must show in `status`. Once it is corrected and `status` is healthy, a failover must lose nothing. */
  async #misconfigure(active: Active, mistake: Launch, problem: string): Promise<void> {
    const standby = this.#standbyOf(active);
    await this.#restart(standby, mistake);
    await this.#shows(problem);
    await this.#restart(standby);
    await this.#killWhenHealthy();
  }

  /** The operator ignores `status`, and moves the application to the machine with the mistake, where it must fail. */
  async #moveToMistake(active: Active, mistake: Launch, problem: string): Promise<void> {
    const machine = this.#standbyOf(active);
    await this.#restart(machine, mistake);
    await this.#shows(problem);
    const move = [MAIN, 'move', '-s', this.#servers.join(), '--secret-file', this.#secretFile, machine.address];
    const hasFailed = (): boolean => machine.supervisor.stderr.includes('the application has ended unexpectedly');
    for (const endMs = performance.now() + RECOVERY_MS; !hasFailed();) {
      assert.ok(performance.now() < endMs, 'the application did not fail');
      const mover = new Child(this.#scope, process.execPath, move);
      await until(() => hasFailed() || mover.process.exitCode !== null, 'the move ends', RECOVERY_MS);
      mover.signal('SIGKILL');
      await mover.end();
    }
    // Its failed start must not count as a verification.
    await this.#shows(problem);
    await this.#restart(machine);
    await this.#killWhenHealthy();
  }

  /** Another program creates something that cannot be replicated, and then replaces it with a small file. */
  async #writeForeign({ machine }: Active, create: (file: string) => void): Promise<void> {
    const name = `files/foreign-${this.#foreignFiles.size}`;
    const file = path.join(machine.directory, name);
    mkdirSync(path.dirname(file), { recursive: true });
    create(file);
    await this.#shows(name);
    writeFileSync(path.join(machine.directory, 'replacement'), name);
    renameSync(path.join(machine.directory, 'replacement'), file);
    this.#foreignFiles.add(name);
    await this.#killWhenHealthy();
  }

  async #shows(text: string): Promise<void> {
    const host = createClientHost(nodejsHost(), { secretFile: this.#secretFile });
    const isShown = async (): Promise<boolean> => {
      await sleep(200);
      return (await clusterStatus(host, this.#servers)).problems.some(problem => problem.includes(text));
    };
    await until(isShown, `status shows "${text}"`, RECOVERY_MS);
  }

  async #killWhenHealthy(): Promise<void> {
    const { machine, application, guard, supervisor } = await this.#settled();
    signal('SIGKILL', application, guard, supervisor);
    await machine.supervisor.end();
  }

  /** The application must write on another machine while the fault lasts. */
  async #breakDisk({ machine }: Active, inject: (disk: FaultyDisk) => unknown): Promise<() => void> {
    const disk = this.#disks.get(machine.name)!;
    const standby = this.#machines.find(other => other !== machine)!;
    await inject(disk);
    const hasMoved = async (): Promise<boolean> => {
      const answer = await standby.ask('/add', 2000).catch(() => undefined);
      if (answer?.n === undefined) return false;
      this.#acknowledged.push(answer.n);
      return answer.machine !== machine.name;
    };
    await until(hasMoved, `the application moves away from the disk of ${machine.name}`, MOVE_MS);
    return () => disk.heal();
  }

  async #partition({ name }: SupervisedMachine): Promise<() => Promise<void>> {
    const links = NAMES.filter(other => other !== name).flatMap(other => [
      { from: name, to: other },
      { from: other, to: name },
    ]);
    await this.#lan!.cut(links);
    return () => this.#lan!.mend(links);
  }

  async #request(machine: SupervisedMachine): Promise<void> {
    for (; !this.#isOver; await sleep(100)) {
      const n = (await machine.ask('/add', 2000).catch(() => undefined))?.n;
      if (n === undefined) continue;
      this.#acknowledged.push(n);
      await this.#documents.write(machine);
    }
  }

  /** Waits until the cluster is healthy, and exactly one instance is alive. */
  async #settled(): Promise<Active> {
    const host = createClientHost(nodejsHost(), { secretFile: this.#secretFile });
    for (const endMs = performance.now() + RECOVERY_MS; ; await sleep(200)) {
      const { mayFail, problems, applications: [status] = [] } = await clusterStatus(host, this.#servers);
      const states = status?.machines.map(({ state }) => state).toSorted();
      const alive = this.#machines.flatMap(({ starts }) => starts).filter(({ pid }) => isAlive(pid));
      const isOne = alive.length === 1 && alive[0]!.epoch === status?.epoch;
      if (isOne && mayFail === 1 && problems.length === 0 && states!.join() === 'running,standby,standby') {
        const machine = this.#machines.find(({ address }) => address === status.active)!;
        const { supervisor, guard } = machine;
        // The supervisor replaces a killed guard within a second.
        if (guard > 0)
          return { machine, epoch: status.epoch, supervisor: supervisor.pid, guard, application: alive[0]!.pid };
      }
      assert.ok(
        performance.now() < endMs,
        `the cluster did not recover: ${JSON.stringify({ problems, states, alive })}`,
      );
    }
  }

  get #servers(): string[] {
    return this.#machines.map(({ address }) => address);
  }

  async #verify(active: Active): Promise<void> {
    const { machine } = active;
    await this.#checkAccounts(active);
    const acknowledged = [...this.#acknowledged];
    await using db = await connect({ servers: this.#servers, database: 'app.db', secretFile: this.#secretFile });
    checkCounts(await db.query('SELECT n, epoch FROM counts ORDER BY rowid'), acknowledged);
    assert.deepEqual(await this.#documents.losses(db, machine), [], 'acknowledged documents are lost');
    for (const name of this.#foreignFiles) assert.equal(readFileSync(path.join(machine.directory, name), 'utf8'), name);
  }
}
