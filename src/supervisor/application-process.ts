/** One start of the application, as a process group, so that signals also reach the children of `npm start`. */

import { spawn } from 'node:child_process';
import { constants } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from '../host/index.ts';
import { addressText, isListening, type Endpoint } from './endpoint.ts';
import type { Guard } from './guard.ts';
import type { Exit, Instance } from './supervisor.ts';

export interface ProcessOptions {
  readonly command: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  /** Where the application listens. Undefined if it does not. */
  readonly to: Endpoint | undefined;
  readonly stopTimeoutMs: number;
  readonly guard: Guard;
  readonly logger: Logger;
  /** Runs before the command. If it rejects, the start has failed. */
  readonly prepare: () => Promise<void>;
}

const POLL_MS = 20;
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
    this.serving = new Promise(resolve => (this.#served = resolve));
    this.ended = this.#run().catch((error: Error) => ({ code: 1, text: `could not be started: ${error.message}` }));
  }

  stop(): void {
    const { stopTimeoutMs, logger } = this.#options;
    if (this.#stopEndMs !== undefined) return;
    this.#stopEndMs = performance.now() + stopTimeoutMs;
    this.#cancel();
    if (!this.#signalGroup(this.stopSignal)) return;
    this.#stopTimer = setTimeout(() => {
      logger.warn({ stopTimeoutMs }, 'the application has not exited within --stop-timeout-seconds: killing it');
      this.kill();
    }, stopTimeoutMs);
  }

  kill(): void {
    this.#stopEndMs = 0;
    this.#cancel();
    this.#signalGroup('SIGKILL');
  }

  killAfter(ms: number): void {
    this.#deadlineMs = performance.now() + ms;
    if (this.#pid !== undefined) this.#options.guard.watch(this.#pid, ms);
  }

  /** Sends a signal to the command only. It would end a shell or npm in the same group. */
  signal(signal: NodeJS.Signals): void {
    if (this.#pid !== undefined) send(this.#pid, signal);
  }

  async #run(): Promise<Exit> {
    const { to, prepare, guard } = this.#options;
    // The supervisor would otherwise forward connections to a stranger.
    if (to !== undefined && (await isListening(to))) throw new Error(`another process listens on ${addressText(to)}`);
    const canceled = new Promise<void>(resolve => (this.#cancel = resolve));
    if (this.#stopEndMs === undefined) await Promise.race([prepare(), canceled]);
    if (this.#stopEndMs !== undefined) return { code: 0, text: 'was not started' };
    const exit = await this.#spawn();
    // npm and shells exit at once on a signal, while the application is still shutting down.
    await this.#waitForGroup(() => this.#stopEndMs ?? 0);
    clearTimeout(this.#stopTimer);
    this.kill();
    const endMs = performance.now() + KILL_MS;
    await this.#waitForGroup(() => endMs);
    this.#pid = undefined;
    guard.forget();
    return exit;
  }

  #spawn(): Promise<Exit> {
    const { command, env } = this.#options;
    const child = spawn(command[0]!, command.slice(1), {
      env,
      detached: true,
      stdio: ['ignore', 'inherit', 'inherit'],
    });
    this.#pid = child.pid;
    this.killAfter(this.#deadlineMs - performance.now());
    void this.#waitForPort();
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

  async #waitForPort(): Promise<void> {
    const { to, logger } = this.#options;
    let warnMs = performance.now() + SLOW_START_MS;
    while (this.#pid !== undefined && this.#stopEndMs === undefined) {
      if (to === undefined || (await isListening(to))) return this.#served();
      if (performance.now() > warnMs) {
        logger.warn({ to: addressText(to) }, 'the application does not accept connections yet: check --to');
        warnMs = Infinity;
      }
      await sleep(POLL_MS);
    }
  }

  async #waitForGroup(endMs: () => number): Promise<void> {
    while (performance.now() < endMs() && this.#signalGroup(0)) await sleep(POLL_MS);
  }

  /** Returns whether the group has any process. */
  #signalGroup(signal: NodeJS.Signals | 0): boolean {
    return this.#pid !== undefined && send(-this.#pid, signal);
  }
}

function send(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal);
  } catch {
    return false;
  }
}

/** The exit codes are those of a shell. */
function spawnFailure(program: string, { code, message }: NodeJS.ErrnoException): Exit {
  if (code === 'ENOENT') return { code: 127, text: `could not be started: ${program} was not found`, isFinal: true };
  if (code === 'EACCES')
    return { code: 126, text: `could not be started: ${program} is not executable`, isFinal: true };
  return { code: 1, text: `could not be started: ${message}` };
}
