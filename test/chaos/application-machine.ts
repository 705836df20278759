/**
 * A machine that runs an application with the synchronous driver instead of `serve`: two processes, one of them with a
 * worker thread. The first of the three to lock the directory runs the node. Individual processes are killed too, so
 * that another takes over the directory.
 */

import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { createInterface } from 'node:readline';
import type { Duplex, Readable, Writable } from 'node:stream';
import type { ClusterOptions } from '../../src/drivers/sync/replicated/options.ts';
import type { SyncApplication } from '../simulation/sync-worker.ts';
import { ROOT } from '../support/paths.ts';
import { APPLICATION, type SyncAnswer, type SyncOrder, type SyncSetup } from '../support/sync/client.ts';
import { within } from '../support/wait.ts';
import { Machine, type MachineOptions } from './machine.ts';

/** A start waits a minute for a leader, and so may the first call after it. */
const ANSWER_MS = 180_000;
/** An application that is blocked in a call cannot handle SIGTERM. A service manager kills it after a while. */
const GRACE_MS = 5000;

/** One thread of the application, across process restarts. */
class Thread implements SyncApplication {
  life = 0;
  #pipe: { readonly input: Writable; readonly answers: AsyncIterator<string> } | undefined = undefined;

  attach(input: Writable, output: Readable): void {
    for (const stream of [input, output]) stream.on('error', () => {});
    this.life++;
    this.#pipe = { input, answers: createInterface({ input: output })[Symbol.asyncIterator]() };
  }

  async execute(order: SyncOrder): Promise<SyncAnswer | undefined> {
    const pipe = this.#pipe;
    if (pipe === undefined) return undefined;
    pipe.input.write(`${JSON.stringify(order)}\n`);
    const next = pipe.answers.next().catch(() => ({ done: true, value: undefined }) as const);
    const line = await within(next, 'an answer of the application', ANSWER_MS);
    return line.done === true || pipe !== this.#pipe ? undefined : (JSON.parse(line.value) as SyncAnswer);
  }
}

export class ApplicationMachine extends Machine {
  /** The main threads of both processes, and the worker thread of the first one. */
  readonly threads: readonly Thread[] = [new Thread(), new Thread(), new Thread()];
  readonly #options: MachineOptions;
  readonly #nodeOptions: ClusterOptions;
  readonly #processes: (ChildProcess | undefined)[] = [undefined, undefined];

  constructor(options: MachineOptions, nodeOptions: ClusterOptions) {
    super(options);
    this.#options = options;
    this.#nodeOptions = nodeOptions;
  }

  /** Does not wait for the node: the driver returns only when there is a leader. */
  override async start(): Promise<void> {
    for (const number of this.#processes.keys()) this.startProcess(number);
  }

  startProcess(number: number): void {
    const { lan, name, folder, servers, died } = this.#options;
    const options = { ...this.#nodeOptions, address: this.address, directory: this.directory, join: servers() };
    const setup: SyncSetup = { folder: ROOT, options, hasWorker: number === 0 };
    const log = openSync(this.logFile, 'a');
    const command = [...lan.place(name), process.execPath, APPLICATION, JSON.stringify(setup)];
    const child = spawn('ip', command, { cwd: folder, stdio: ['pipe', 'pipe', log, 'pipe'] });
    closeSync(log);
    this.#processes[number] = child;
    this.threads[number]!.attach(child.stdin!, child.stdout!);
    if (number === 0) this.threads[2]!.attach(child.stdio[3] as Duplex, child.stdio[3] as Duplex);
    child.once('exit', (code, signal) => {
      this.checkForCrash();
      if (this.#processes[number] === child)
        died(new Error(`a process of ${name} ended by itself with ${code ?? signal}`));
    });
  }

  async endProcess(number: number, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const child = this.#processes[number]!;
    this.#processes[number] = undefined;
    const timer = setTimeout(() => child.kill('SIGKILL'), GRACE_MS);
    child.kill(signal);
    await once(child, 'exit');
    clearTimeout(timer);
  }

  override async stop(): Promise<void> {
    await Promise.all([0, 1].map(number => this.endProcess(number, 'SIGTERM')));
  }

  override async kill(): Promise<void> {
    await Promise.all([0, 1].map(number => this.endProcess(number, 'SIGKILL')));
  }

  override pause(): void {
    for (const child of this.#processes) child!.kill('SIGSTOP');
  }

  override resume(): void {
    for (const child of this.#processes) child!.kill('SIGCONT');
  }
}
