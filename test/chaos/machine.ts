/** A machine that always starts its node with the same command, as in the quick start. */

import { spawn, type ChildProcess } from 'node:child_process';
import { closeSync, cpSync, existsSync, openSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { crashRecordIn } from '../support/crashes.ts';
import { within } from '../support/wait.ts';
import type { Lan } from './lan.ts';

const PORT = 9001;
const START_MS = 60_000;
/** docs/operations/deployment.md promises that a node exits within this time. */
const STOP_MS = 30_000;

export interface MachineOptions {
  readonly lan: Lan;
  readonly name: string;
  /** Contains the node's directory, its copy, and the log. */
  readonly folder: string;
  /** The CLI's entry script. */
  readonly main: string;
  readonly args: readonly string[];
  /** The addresses of all nodes. */
  readonly servers: () => readonly string[];
  /** Called when the process exits unexpectedly. */
  readonly died: (error: Error) => void;
}

export class Machine {
  readonly name: string;
  readonly logFile: string;
  readonly #options: MachineOptions;
  readonly directory: string;
  readonly #copy: string;
  #child: ChildProcess | undefined = undefined;
  #ended: Promise<unknown> = Promise.resolve();
  /** Set while a fault affects the process. No other fault may start until it ends. */
  isBusy = false;
  /** Changes the command line for subsequent starts. */
  editCommand: (command: string[]) => string[] = command => command;
  /** Whether the process gets an IPC channel. */
  protected readonly hasChannel: boolean = false;

  constructor(options: MachineOptions) {
    const { name, folder } = options;
    this.name = name;
    this.#options = options;
    this.directory = path.join(folder, name);
    this.#copy = path.join(folder, `${name}-copy`);
    this.logFile = path.join(folder, `${name}.log`);
  }

  get address(): string {
    return `${this.#options.lan.address(this.name)}:${PORT}`;
  }

  /** The member that the directory belongs to; undefined if it has none, or is not a member yet. */
  get id(): bigint | undefined {
    const file = path.join(this.directory, 'dqlite-node-id');
    if (!existsSync(file)) return undefined;
    const [first = '', ...notes] = readFileSync(file, 'utf8').split('\n');
    return notes.some(line => line.startsWith('state ')) ? undefined : BigInt(first.split(' ')[0]!);
  }

  get pid(): number {
    return this.#child!.pid!;
  }

  protected command(): string[] {
    const { main, args, servers } = this.#options;
    const place = ['--address', this.address, '--dir', this.directory, '--join', servers().join(',')];
    return [process.execPath, main, 'serve', ...place, ...args];
  }

  /** Resolves when the node accepts connections. */
  async start(): Promise<void> {
    const { lan, name } = this.#options;
    const log = openSync(this.logFile, 'a');
    const child = spawn('ip', [...lan.place(name), ...this.editCommand(this.command())], {
      stdio: ['pipe', 'pipe', log, ...(this.hasChannel ? (['ipc'] as const) : [])],
      serialization: 'advanced',
    });
    closeSync(log);
    this.#child = child;
    this.#ended = new Promise<void>((resolve, reject) => {
      child.once('error', reject);
      child.once('exit', (code, signal) => {
        resolve();
        this.checkForCrash();
        if (this.#child === child)
          this.reportDeath(new Error(`the node of ${name} ended by itself with ${code ?? signal}`));
      });
    });
    const ready = new Promise(resolve => child.stdout!.once('data', resolve));
    await within(Promise.race([ready, this.#ended]), `${name} is ready`, START_MS);
    this.started(child);
  }

  protected started(_child: ChildProcess): void {}

  /** Stops the node as a service manager does. Rejects unless it exits with code 0. */
  async stop(): Promise<void> {
    const child = this.#release();
    child.kill('SIGTERM');
    await within(this.#ended, `the node of ${this.name} stops`, STOP_MS);
    if (child.exitCode !== 0) {
      throw new Error(`the node of ${this.name} stopped with ${child.exitCode ?? child.signalCode}`);
    }
  }

  async kill(): Promise<void> {
    this.#release().kill('SIGKILL');
    await this.#ended;
  }

  /** Suspends the process as a debugger does. Its connections stay open. */
  pause(): void {
    this.#child!.kill('SIGSTOP');
  }

  resume(): void {
    this.#child!.kill('SIGCONT');
  }

  /** The node must be stopped. */
  wipe(): void {
    rmSync(this.directory, { recursive: true, force: true });
  }

  /** Copies the directory. The node must be stopped. */
  backUp(): void {
    rmSync(this.#copy, { recursive: true, force: true });
    // An application may have been stopped before it made the directory.
    if (existsSync(this.directory)) cpSync(this.directory, this.#copy, { recursive: true });
  }

  get hasBackup(): boolean {
    return existsSync(this.#copy);
  }

  /** Replaces the directory with its copy. The node must be stopped. */
  restore(): void {
    this.wipe();
    cpSync(this.#copy, this.directory, { recursive: true });
  }

  /** Reports a crash that no exit shows: a kill can come first, and an application outlives its node. */
  protected checkForCrash(): void {
    const record = this.crashRecord;
    if (record !== undefined) this.reportDeath(new Error(`the node of ${this.name} crashed: ${record}`));
  }

  protected get crashRecord(): string | undefined {
    return existsSync(this.logFile) ? crashRecordIn(readFileSync(this.logFile, 'utf8')) : undefined;
  }

  protected reportDeath(error: Error): void {
    this.#options.died(error);
  }

  #release(): ChildProcess {
    const child = this.#child!;
    this.#child = undefined;
    return child;
  }
}
