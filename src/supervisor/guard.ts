/**
 * A small process that kills the application if the supervisor dies or hangs. Neither of them could do that: a killed
 * process runs no handler, and the application may be blocked or may not be Node.js at all.
 */

import { spawn } from 'node:child_process';
import type { Writable } from 'node:stream';

/** Each line of input is a process group, or 0 for none, and the time in milliseconds after which to kill it. */
const PROGRAM = `
process.title = 'application guard';
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {});
let group = 0;
let timer;
const kill = () => {
  try {
    if (group > 1) process.kill(-group, 'SIGKILL');
  } catch {}
};
require('node:readline')
  .createInterface({ input: process.stdin })
  .on('line', line => {
    const [next, ms] = line.split(' ').map(Number);
    group = next;
    clearTimeout(timer);
    if (ms < Infinity) timer = setTimeout(kill, ms);
  })
  .on('close', () => {
    kill();
    process.exit();
  });`;

const RESTART_MS = 1000;

export class Guard {
  #input: Writable | undefined = undefined;
  #group = 0;
  #deadlineMs = Infinity;
  #isClosed = false;

  constructor() {
    this.#start();
  }

  #start(): void {
    if (this.#isClosed) return;
    // In its own session, it survives a signal to the supervisor's process group.
    const child = spawn(process.execPath, ['--input-type=commonjs', '--eval', PROGRAM], {
      detached: true,
      stdio: ['pipe', 'ignore', 'ignore'],
      env: { ...process.env, NODE_OPTIONS: '' },
    });
    child.on('error', () => {}).once('close', () => setTimeout(() => this.#start(), RESTART_MS).unref());
    this.#input = child.stdin?.on('error', () => {}).on('drain', () => this.#send());
    this.#send();
  }

  /** Makes the guard kill a process group after `ms`, or when this process ends. */
  watch(group: number, ms: number): void {
    this.#group = group;
    this.#deadlineMs = performance.now() + ms;
    this.#send();
  }

  /** Must be called when the group has ended, because the system may reuse its id. */
  forget(): void {
    this.watch(0, Infinity);
  }

  #send(): void {
    const input = this.#input;
    if (input?.writable !== true || input.writableNeedDrain) return;
    input.write(`${this.#group} ${Math.max(0, Math.ceil(this.#deadlineMs - performance.now()))}\n`);
  }

  close(): void {
    this.#isClosed = true;
    this.#input?.end();
  }
}
