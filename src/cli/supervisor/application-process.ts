/** One start of the application, as a process group, so that signals also reach the children of `npm start`. */

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmodSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { constants } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from '../../base/host/index.ts';
import { addressText, probe, type Endpoint, type Peer } from './endpoint.ts';
import type { Guard } from './guard.ts';
import type { Exit, Instance } from './supervisor.ts';
import { killInstance, processesOf, send } from './survivors.ts';

/** What the supervisor knows about one start. */
export interface InstanceStart {
  /** An empty directory that is removed after the instance. Its processes find it in DQLITE_INSTANCE. */
  readonly directory: string;
  /** Undefined if the application runs on every machine. */
  readonly epoch: string | undefined;
  /** Aborted when the instance has ended, even if its command was never run. */
  readonly signal: AbortSignal;
  processes(): number[];
}

/** Decides whether one start of the application may serve users. */
export interface Oversight {
  /** More variables for the command. */
  readonly env: NodeJS.ProcessEnv;
  /** Called just before the command runs. */
  started(): void;
  /** Called periodically. `peer` is undefined without `--to`. Throws if the instance must be killed. */
  mayServe(peer: Peer | undefined): boolean;
  /** Called when all processes have ended. The lease is held until it resolves. Must not reject. */
  ended(): Promise<void>;
}

export interface ProcessOptions {
  /** Contains the directory of each instance. */
  readonly instancesDirectory: string;
  readonly command: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  /** Where the application listens. Undefined if it does not. */
  readonly to: Endpoint | undefined;
  readonly stopTimeoutMs: number;
  readonly guard: Guard;
  readonly logger: Logger;
  /** Runs before the command. If it rejects, the start has failed. */
  readonly prepare: (start: InstanceStart) => Promise<Oversight | undefined>;
}

const POLL_MS = 20;
/** How often a running instance is checked. It may replace the process that listens. */
const CHECK_MS = 500;
/** After this time, the log states what the supervisor is waiting for. */
const SLOW_START_MS = 60_000;
/** How long to wait for killed processes. Without an init process, they remain in their group as zombies. */
const KILL_MS = 500;

export class ApplicationProcess implements Instance {
  readonly serving: Promise<void>;
  readonly ended: Promise<Exit>;
  /** The signal with which `stop` asks the application to exit. */
  stopSignal: NodeJS.Signals = 'SIGTERM';
  readonly #options: ProcessOptions;
  readonly #directory: string;
  readonly #ending = new AbortController();
  /** Why the instance was killed, if it failed a check. */
  #rejection: string | undefined = undefined;
  /** Undefined before the command has started, and after its group has ended. */
  #pid: number | undefined = undefined;
  #deadlineMs = Infinity;
  /** When the remaining processes are killed. Undefined unless the application was asked to exit. */
  #stopEndMs: number | undefined = undefined;
  #stopTimer: NodeJS.Timeout | undefined = undefined;
  #served: () => void = () => {};
  #cancel: () => void = () => {};

  constructor(options: ProcessOptions) {
    this.#options = options;
    this.#directory = path.join(options.instancesDirectory, randomBytes(8).toString('hex'));
    this.serving = new Promise(resolve => (this.#served = resolve));
    this.ended = this.#run()
      .catch((error: Error) => ({ code: 1, text: `could not be started: ${error.message}` }))
      .finally(() => this.#ending.abort());
  }

  stop(): void {
    const { stopTimeoutMs } = this.#options;
    if (this.#stopEndMs !== undefined) return;
    this.#stopEndMs = performance.now() + stopTimeoutMs;
    this.#cancel();
    if (!this.#signalGroup(this.stopSignal)) return;
    this.#stopTimer = setTimeout(() => this.#stopTimedOut(), stopTimeoutMs);
  }

  #stopTimedOut(): void {
    const { stopTimeoutMs, logger } = this.#options;
    logger.warn({ stopTimeoutMs }, 'the application has not exited within --stop-timeout-seconds: killing it');
    this.kill();
  }

  kill(): void {
    this.#stopEndMs = 0;
    this.#cancel();
    if (this.#pid !== undefined) killInstance(this.#directory, this.#pid);
  }

  killAfter(ms: number): void {
    this.#deadlineMs = performance.now() + ms;
    if (this.#pid !== undefined) this.#options.guard.watch({ directory: this.#directory, group: this.#pid }, ms);
  }

  /** Sends a signal to the command only. It would end a shell or npm in the same group. */
  signal(signal: NodeJS.Signals): void {
    if (this.#pid !== undefined) send(this.#pid, signal);
  }

  async #run(): Promise<Exit> {
    const { to, env, prepare, guard, instancesDirectory } = this.#options;
    const directory = this.#directory;
    mkdirSync(instancesDirectory, { recursive: true });
    // An instance survives if its supervisor and the guard are both killed.
    for (const name of readdirSync(instancesDirectory)) await discard(path.join(instancesDirectory, name), undefined);
    // The supervisor would otherwise forward connections to a stranger.
    if (to !== undefined && (await probe(to))) throw new Error(`another process listens on ${addressText(to)}`);
    mkdirSync(directory);
    // The application may run as another user. Only its processes learn the directory's name.
    chmodSync(instancesDirectory, 0o711);
    chmodSync(directory, 0o1777);
    const canceled = new Promise<undefined>(resolve => (this.#cancel = () => resolve(undefined)));
    const start: InstanceStart = {
      directory,
      epoch: env['DQLITE_EPOCH'],
      signal: this.#ending.signal,
      processes: () => processesOf(directory),
    };
    const oversight = this.#stopEndMs === undefined ? await Promise.race([prepare(start), canceled]) : undefined;
    if (this.#stopEndMs !== undefined) return { code: 0, text: 'was not started' };
    oversight?.started();
    const exit = await this.#spawn(oversight);
    // npm and shells exit at once on a signal, while the application is still shutting down.
    while (performance.now() < (this.#stopEndMs ?? 0) && this.#signalGroup(0)) await sleep(POLL_MS);
    // The processes outside the group have had no signal yet.
    if (performance.now() < (this.#stopEndMs ?? 0)) for (const pid of start.processes()) send(pid, this.stopSignal);
    while (performance.now() < (this.#stopEndMs ?? 0) && start.processes().length > 0) await sleep(POLL_MS);
    clearTimeout(this.#stopTimer);
    // The loops can notice the deadline before the timer fires.
    if (this.#stopEndMs && performance.now() >= this.#stopEndMs) this.#stopTimedOut();
    this.#stopEndMs = 0;
    await discard(directory, this.#pid);
    this.#pid = undefined;
    guard.forget();
    await oversight?.ended();
    return this.#rejection === undefined ? exit : { code: 1, text: `was stopped: ${this.#rejection}` };
  }

  #spawn(oversight: Oversight | undefined): Promise<Exit> {
    const { command } = this.#options;
    const env = { ...this.#options.env, ...oversight?.env, DQLITE_INSTANCE: this.#directory };
    const child = spawn(command[0]!, command.slice(1), {
      env,
      detached: true,
      stdio: ['ignore', 'inherit', 'inherit'],
    });
    this.#pid = child.pid;
    this.killAfter(this.#deadlineMs - performance.now());
    this.#watch(oversight).catch((error: Error) => {
      this.#rejection = error.message;
      this.kill();
    });
    return new Promise(resolve => {
      child.once('error', (error: NodeJS.ErrnoException) => resolve(spawnFailure(command[0]!, error)));
      child.once('exit', (code, signal) => resolve(this.#exitOf(code, signal)));
    });
  }

  #exitOf(exitCode: number | null, signal: NodeJS.Signals | null): Exit {
    const code = exitCode ?? 128 + constants.signals[signal!];
    const hasObeyed = this.#stopEndMs !== undefined && code === 128 + constants.signals[this.stopSignal];
    return {
      code: hasObeyed ? 0 : code,
      text: signal === null ? `exited with code ${code}` : `was ended by ${signal}`,
    };
  }

  async #watch(oversight: Oversight | undefined): Promise<void> {
    const { to, logger } = this.#options;
    let warnMs = performance.now() + SLOW_START_MS;
    const isActive = (): boolean => this.#pid !== undefined && this.#stopEndMs === undefined;
    let peer: Peer | undefined;
    for (let isServing = false; isActive(); await sleep(isServing ? CHECK_MS : POLL_MS, undefined, { ref: false })) {
      peer ??= to && (await probe(to));
      if (to !== undefined && peer === undefined) {
        if (performance.now() < warnMs) continue;
        logger.warn({ to: addressText(to) }, 'the application does not accept connections yet: check --to');
        warnMs = Infinity;
      } else if (isActive() && (oversight?.mayServe(peer) ?? true) && !isServing) {
        isServing = true;
        this.#served();
      }
    }
  }

  /** Returns whether the group has any process. */
  #signalGroup(signal: NodeJS.Signals | 0): boolean {
    return this.#pid !== undefined && send(-this.#pid, signal);
  }
}

/** Kills what is left of an instance, and removes its directory. */
async function discard(directory: string, group: number | undefined): Promise<void> {
  const endMs = performance.now() + KILL_MS;
  while (killInstance(directory, group) && performance.now() < endMs) await sleep(POLL_MS);
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
}

/** The exit codes are those of a shell. */
export function spawnFailure(program: string, { code, message }: NodeJS.ErrnoException): Exit {
  if (code === 'ENOENT') return { code: 127, text: `could not be started: ${program} was not found`, isFinal: true };
  if (code === 'EACCES')
    return { code: 126, text: `could not be started: ${program} is not executable`, isFinal: true };
  return { code: 1, text: `could not be started: ${message}` };
}
