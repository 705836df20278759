/** Runs one instance of the application as a process group, so that signals also reach the children of `npm start`. */

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmodSync, existsSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { constants } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from '../../base/host/index.ts';
import { addressText, checkPortFree, probeEndpoint, type Endpoint, type ResolvedEndpoint } from './endpoint.ts';
import type { ProcessGuard } from './guard.ts';
import type { ProcessExit, ApplicationInstance } from './supervisor.ts';
import { killInstance, processesOf, sendSignal } from './survivors.ts';

/** Describes an instance of the application that is about to start. */
export interface StartingInstance {
  /** An empty directory that is removed when the instance ends. The instance receives the path in DQLITE_INSTANCE. */
  readonly directory: string;
  /** The epoch of the lease. Undefined if the application runs on every machine. */
  readonly epoch: string | undefined;
  /** Aborted when the instance has ended, even if its command was never run. */
  readonly signal: AbortSignal;
  listPids(): number[];
}

/** Monitors one instance of the application, and decides whether it may serve requests. */
export interface InstanceMonitor {
  /** Additional environment variables for the command. */
  readonly env: NodeJS.ProcessEnv;
  /** Called just before the command runs. */
  onStart(): void;
  /** Polled while the instance runs. Returns whether it may serve, or throws to kill it. `peer` is the resolved `--to`. */
  mayServe(peer: ResolvedEndpoint | undefined): boolean;
  /** Called when all processes have exited. The supervisor holds the lease until the promise resolves. Must not reject. */
  onEnded(): Promise<void>;
}

export interface ProcessOptions {
  /** The parent directory of the per-instance directories. */
  readonly instancesDirectory: string;
  readonly command: readonly string[];
  /** The supervisor's initial working directory, as a path, because a deployment may replace the directory itself. */
  readonly cwd: string;
  readonly env: NodeJS.ProcessEnv;
  /** The address where the application listens, if any. */
  readonly to: Endpoint | undefined;
  readonly stopTimeoutMs: number;
  readonly guard: ProcessGuard;
  readonly logger: Logger;
  /** Runs before the command is spawned. A rejection counts as a failed start. */
  readonly prepare: (start: StartingInstance) => Promise<InstanceMonitor | undefined>;
}

const POLL_MS = 20;
/** How often a running instance is rechecked, because it may replace its listening process. */
const RECHECK_INTERVAL_MS = 500;
/** How long to wait for the application's port before logging a warning. */
const SLOW_START_WARNING_MS = 60_000;
/** How long to wait for killed processes to disappear. Without an init process, they stay zombies forever. */
const KILL_TIMEOUT_MS = 500;

export class ApplicationProcess implements ApplicationInstance {
  readonly serving: Promise<void>;
  readonly ended: Promise<ProcessExit>;
  /** The signal with which `stop` asks the application to exit. */
  stopSignal: NodeJS.Signals = 'SIGTERM';
  readonly #options: ProcessOptions;
  readonly #directory: string;
  readonly #endController = new AbortController();
  /** Why the instance was killed, if it failed a check. */
  #killReason: string | undefined = undefined;
  /** The command's process id, which is also its group id. Undefined unless the process group is running. */
  #pid: number | undefined = undefined;
  #leaseDeadlineMs = Infinity;
  /** The deadline for killing the remaining processes. Undefined until the application is asked to exit. */
  #stopDeadlineMs: number | undefined = undefined;
  #stopTimer: NodeJS.Timeout | undefined = undefined;
  #resolveServing: () => void = () => {};
  #cancelStart: () => void = () => {};

  constructor(options: ProcessOptions) {
    this.#options = options;
    this.#directory = path.join(options.instancesDirectory, randomBytes(8).toString('hex'));
    this.serving = new Promise(resolve => (this.#resolveServing = resolve));
    this.ended = this.#run()
      .catch((error: Error) => ({ code: 1, text: `could not be started: ${error.message}` }))
      .finally(() => this.#endController.abort());
  }

  stop(): void {
    const { stopTimeoutMs } = this.#options;
    if (this.#stopDeadlineMs !== undefined) return;
    this.#stopDeadlineMs = performance.now() + stopTimeoutMs;
    this.#cancelStart();
    if (!this.#signalGroup(this.stopSignal)) return;
    this.#stopTimer = setTimeout(() => this.#onStopTimeout(), stopTimeoutMs);
  }

  #onStopTimeout(): void {
    const { stopTimeoutMs, logger } = this.#options;
    logger.warn({ stopTimeoutMs }, 'the application has not exited within --stop-timeout-seconds: killing it');
    this.kill();
  }

  kill(): void {
    this.#stopDeadlineMs = 0;
    this.#cancelStart();
    if (this.#pid !== undefined) killInstance(this.#directory, this.#pid);
  }

  killAfter(ms: number): void {
    this.#leaseDeadlineMs = performance.now() + ms;
    if (this.#pid !== undefined) this.#options.guard.watch({ directory: this.#directory, group: this.#pid }, ms);
  }

  /** Signals only the command's own process. Signaling the whole group would terminate a shell or npm in it. */
  signal(signal: NodeJS.Signals): void {
    if (this.#pid !== undefined) sendSignal(this.#pid, signal);
  }

  async #run(): Promise<ProcessExit> {
    const { to, env, prepare, guard, instancesDirectory } = this.#options;
    const directory = this.#directory;
    mkdirSync(instancesDirectory, { recursive: true });
    // Kill leftover instances. An instance survives if its supervisor and the guard process are both killed.
    for (const name of readdirSync(instancesDirectory))
      await cleanUpInstance(path.join(instancesDirectory, name), undefined);
    if (to !== undefined) await checkPortFree(to);
    mkdirSync(directory);
    // The application may run as another user, so its directory is world-writable. The random name keeps other users out.
    chmodSync(instancesDirectory, 0o711);
    chmodSync(directory, 0o1777);
    const canceled = new Promise<undefined>(resolve => (this.#cancelStart = () => resolve(undefined)));
    const start: StartingInstance = {
      directory,
      epoch: env['DQLITE_EPOCH'],
      signal: this.#endController.signal,
      listPids: () => processesOf(directory),
    };
    const monitor = this.#stopDeadlineMs === undefined ? await Promise.race([prepare(start), canceled]) : undefined;
    if (this.#stopDeadlineMs !== undefined) return { code: 0, text: 'was not started' };
    monitor?.onStart();
    const exit = await this.#spawn(monitor);
    // Wait for the whole group: npm and shells exit immediately on a signal, while the application is still shutting down.
    while (performance.now() < (this.#stopDeadlineMs ?? 0) && this.#signalGroup(0)) await sleep(POLL_MS);
    // Signal the processes that have left the group, which the group signal did not reach.
    if (performance.now() < (this.#stopDeadlineMs ?? 0))
      for (const pid of start.listPids()) sendSignal(pid, this.stopSignal);
    while (performance.now() < (this.#stopDeadlineMs ?? 0) && start.listPids().length > 0) await sleep(POLL_MS);
    clearTimeout(this.#stopTimer);
    // The loops above can reach the deadline before the stop timer fires.
    if (this.#stopDeadlineMs && performance.now() >= this.#stopDeadlineMs) this.#onStopTimeout();
    this.#stopDeadlineMs = 0;
    await cleanUpInstance(directory, this.#pid);
    this.#pid = undefined;
    guard.unwatch();
    await monitor?.onEnded();
    return this.#killReason === undefined ? exit : { code: 1, text: `was stopped: ${this.#killReason}` };
  }

  #spawn(monitor: InstanceMonitor | undefined): Promise<ProcessExit> {
    const { command, cwd } = this.#options;
    const env = { ...this.#options.env, ...monitor?.env, DQLITE_INSTANCE: this.#directory };
    const child = spawn(command[0]!, command.slice(1), {
      env,
      // If `cwd` cannot be entered, omit it: the spawn error would look like a missing command and end the supervisor.
      cwd: existsSync(`${cwd}/.`) ? cwd : undefined,
      detached: true,
      stdio: ['ignore', 'inherit', 'inherit'],
    });
    this.#pid = child.pid;
    this.killAfter(this.#leaseDeadlineMs - performance.now());
    this.#pollReadiness(monitor).catch((error: Error) => {
      this.#killReason = error.message;
      this.kill();
    });
    return new Promise(resolve => {
      child.once('error', (error: NodeJS.ErrnoException) => resolve(spawnFailure(command[0]!, error)));
      child.once('exit', (code, signal) => resolve(this.#exitOf(code, signal)));
    });
  }

  #exitOf(exitCode: number | null, signal: NodeJS.Signals | null): ProcessExit {
    const code = exitCode ?? 128 + constants.signals[signal!];
    const exitedOnRequest = this.#stopDeadlineMs !== undefined && code === 128 + constants.signals[this.stopSignal];
    return {
      code: exitedOnRequest ? 0 : code,
      text: signal === null ? `exited with code ${code}` : `was ended by ${signal}`,
    };
  }

  async #pollReadiness(monitor: InstanceMonitor | undefined): Promise<void> {
    const { to, logger } = this.#options;
    let warnMs = performance.now() + SLOW_START_WARNING_MS;
    const isActive = (): boolean => this.#pid !== undefined && this.#stopDeadlineMs === undefined;
    let peer: ResolvedEndpoint | undefined;
    for (
      let isServing = false;
      isActive();
      await sleep(isServing ? RECHECK_INTERVAL_MS : POLL_MS, undefined, { ref: false })
    ) {
      peer ??= to && (await probeEndpoint(to));
      if (to !== undefined && peer === undefined) {
        if (performance.now() < warnMs) continue;
        logger.warn({ to: addressText(to) }, 'the application does not accept connections yet: check --to');
        warnMs = Infinity;
      } else if (isActive() && (monitor?.mayServe(peer) ?? true) && !isServing) {
        isServing = true;
        this.#resolveServing();
      }
    }
  }

  /** Sends a signal to the process group, and returns whether the group still exists. */
  #signalGroup(signal: NodeJS.Signals | 0): boolean {
    return this.#pid !== undefined && sendSignal(-this.#pid, signal);
  }
}

/** Kills the remaining processes of an instance, and removes its directory. */
async function cleanUpInstance(directory: string, group: number | undefined): Promise<void> {
  const endMs = performance.now() + KILL_TIMEOUT_MS;
  while (killInstance(directory, group) && performance.now() < endMs) await sleep(POLL_MS);
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
}

/** Converts a spawn error to a `ProcessExit` with the exit code that a shell would use. */
export function spawnFailure(program: string, { code, message }: NodeJS.ErrnoException): ProcessExit {
  if (code === 'ENOENT') return { code: 127, text: `could not be started: ${program} was not found`, isFinal: true };
  if (code === 'EACCES')
    return { code: 126, text: `could not be started: ${program} is not executable`, isFinal: true };
  return { code: 1, text: `could not be started: ${message}` };
}
