/** Measures the memory of a node in a separate process, started by `dqlite-node serve` or embedded in an application. Linux only. */

import { spawn, type ChildProcess } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { NodeProcess } from '../../../scripts/bench/cluster.ts';
import { freePort } from '../ports.ts';

const EMBEDDING = fileURLToPath(new URL('../../../scripts/bench/embedding.js', import.meta.url));
/** Writing this to a process's `clear_refs` resets its peak memory (`VmHWM`). */
const RESET_PEAK = '5';

const MIB = 1024 * 1024;
/** Without a limit, the size of the page cache would depend on the machine. */
const MAX_MEMORY = String(512 * MIB);

/** The memory limits in bytes for a node with databases of this size: under load, and after startup. */
export const busyLimit = (databaseBytes: number): number => 1.7 * databaseBytes + 300 * MIB;
export const startLimit = (databaseBytes: number): number => 1.4 * databaseBytes + 200 * MIB;

export type NodeKind = 'serve' | 'embedded';

export class MeasuredNode {
  readonly address: string;
  readonly #kind: NodeKind;
  readonly #directory: string;
  #child: ChildProcess | undefined = undefined;

  private constructor(kind: NodeKind, address: string, directory: string) {
    this.#kind = kind;
    this.address = address;
    this.#directory = directory;
  }

  static async start(kind: NodeKind, directory: string): Promise<MeasuredNode> {
    const node = new MeasuredNode(kind, `127.0.0.1:${await freePort()}`, directory);
    await node.#start();
    return node;
  }

  async #start(): Promise<void> {
    if (this.#kind === 'serve') {
      const node = new NodeProcess(1n, this.address, this.#directory, ['--max-memory-bytes', MAX_MEMORY]);
      await node.start();
      this.#child = node.child;
      return;
    }
    const child = spawn(process.execPath, [EMBEDDING, this.address, this.#directory, MAX_MEMORY], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    this.#child = child;
    await new Promise<void>((resolve, reject) => {
      child.stdout.once('data', () => resolve());
      child.once('exit', () => reject(new Error('the program that embeds the node has ended')));
    });
  }

  /** Stops the node. Resolves when the process has exited. */
  async stop(): Promise<void> {
    const child = this.#child!;
    if (child.exitCode !== null || child.signalCode !== null) return;
    const ended = new Promise(resolve => child.once('exit', resolve));
    child.kill('SIGTERM');
    await ended;
  }

  async restart(): Promise<void> {
    await this.stop();
    await this.#start();
  }

  /** The current resident memory of the process, in bytes. */
  get residentBytes(): number {
    return this.#status('VmRSS');
  }

  /** The peak resident memory since the last call. */
  takePeakBytes(): number {
    const peak = this.#status('VmHWM');
    writeFileSync(`/proc/${this.#child!.pid}/clear_refs`, RESET_PEAK);
    return peak;
  }

  #status(name: string): number {
    const status = readFileSync(`/proc/${this.#child!.pid}/status`, 'utf8');
    return Number(new RegExp(`^${name}:\\s+(\\d+) kB`, 'm').exec(status)![1]) * 1024;
  }
}
