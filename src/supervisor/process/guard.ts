/**
 * The guard is a small process that kills the application if the supervisor dies or hangs. A killed supervisor runs no exit
 * handler, and the application cannot stop itself, because it may be blocked or may not be Node.js at all.
 */

import { spawn } from 'node:child_process';
import type { Writable } from 'node:stream';
import { fileURLToPath } from 'node:url';

/** The guard's source. Each input line is JSON: the instance to watch (or null), and the milliseconds until it must be killed. */
const GUARD_SOURCE = `
process.title = 'application guard';
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {});
const { killInstance } = require(${JSON.stringify(fileURLToPath(new URL('./survivors.js', import.meta.url)))});
let instance = null;
let timer;
const kill = () => {
  // A process may start another one while it is being killed.
  if (instance !== null && killInstance(instance.directory, instance.group)) killInstance(instance.directory);
};
require('node:readline')
  .createInterface({ input: process.stdin })
  .on('line', line => {
    const [next, ms] = JSON.parse(line);
    instance = next;
    clearTimeout(timer);
    if (ms !== null) timer = setTimeout(kill, ms);
  })
  .on('close', () => {
    kill();
    process.exit();
  });`;

const RESTART_DELAY_MS = 1000;

interface WatchedInstance {
  readonly directory: string;
  readonly group: number;
}

export class ProcessGuard {
  #guardStdin: Writable | undefined = undefined;
  #instance: WatchedInstance | null = null;
  #deadlineMs = Infinity;
  #isClosed = false;

  constructor() {
    this.#start();
  }

  #start(): void {
    if (this.#isClosed) return;
    // `detached` starts a new session, so the guard survives a signal to the supervisor's process group.
    const child = spawn(process.execPath, ['--input-type=commonjs', '--eval', GUARD_SOURCE], {
      detached: true,
      stdio: ['pipe', 'ignore', 'ignore'],
      env: { ...process.env, NODE_OPTIONS: '' },
    });
    child.on('error', () => {}).once('close', () => setTimeout(() => this.#start(), RESTART_DELAY_MS).unref());
    this.#guardStdin = child.stdin?.on('error', () => {}).on('drain', () => this.#sendWatchedInstance());
    this.#sendWatchedInstance();
  }

  /** Makes the guard kill an instance after `ms`, or when this process ends. */
  watch(instance: WatchedInstance | null, ms: number): void {
    this.#instance = instance;
    this.#deadlineMs = performance.now() + ms;
    this.#sendWatchedInstance();
  }

  /** Stops watching. Must be called once the process group has exited, because the OS may reuse its id. */
  unwatch(): void {
    this.watch(null, Infinity);
  }

  #sendWatchedInstance(): void {
    const input = this.#guardStdin;
    if (input?.writable !== true || input.writableNeedDrain) return;
    input.write(`${JSON.stringify([this.#instance, Math.max(0, Math.ceil(this.#deadlineMs - performance.now()))])}\n`);
  }

  close(): void {
    this.#isClosed = true;
    this.#guardStdin?.end();
  }
}
