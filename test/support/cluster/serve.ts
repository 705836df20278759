/** One of our nodes in a child process, started by the real CLI. */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { BOOTSTRAP_IDS } from '../../../src/node/index.ts';
import { Child, run, type ChildOptions, type Exit, type Finished } from '../child.ts';
import { MAIN, ROOT } from '../paths.ts';
import type { Scope } from '../temporary.ts';

export interface ServeOptions extends ChildOptions {
  readonly directory: string;
  readonly id?: bigint;
  /** The node's address as stored in its directory. Tests that dial the bound address can omit it. */
  readonly address?: string;
  /** Default: any port of 127.0.0.1, unless `address` is given. */
  readonly bind?: string;
  readonly args?: readonly string[];
  /** A patched build to run instead of this one. */
  readonly root?: string;
}

const DEFAULT_ADDRESS = 'node.test:1';

export class ServedNode {
  readonly child: Child;
  /** Where it listens. */
  readonly address: string;
  /** From the start of the process to `ready`. */
  readonly startMs: number;

  constructor(child: Child, address: string, startMs: number) {
    this.child = child;
    this.address = address;
    this.startMs = startMs;
  }

  get port(): number {
    return Number(this.address.slice(this.address.lastIndexOf(':') + 1));
  }

  /** Stops it with a signal. Fails unless it exits cleanly with code 0. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    this.child.signal(signal);
    const { code, signal: by } = await this.child.end();
    if (code !== 0) throw new Error(`the node ended with ${code ?? by} after ${signal}:\n${this.child.stderr}`);
  }

  /** Kills it abruptly with kill -9. */
  async kill(): Promise<Exit> {
    this.child.signal('SIGKILL');
    return this.child.end();
  }
}

/** Whether this is the first start of a node that is to be added to a cluster by hand. */
export function isFirstStart(id: bigint, directory: string): boolean {
  const isUsed = ['dqlite-node-id', 'metadata1', 'info.yaml'].some(name => existsSync(path.join(directory, name)));
  return !isUsed && !BOOTSTRAP_IDS.includes(id);
}

/** Returns the arguments for `dqlite-node`. */
export function serveArguments({ id = 1n, address, bind, directory, args = [] }: ServeOptions): string[] {
  const listen = bind ?? (address === undefined ? '127.0.0.1:0' : undefined);
  return [
    ...['serve', '--id', String(id), '--address', address ?? DEFAULT_ADDRESS, '--dir', directory],
    ...(listen === undefined ? [] : ['--bind', listen]),
    ...(!args.includes('--join') && isFirstStart(id, directory) ? ['--new'] : []),
    ...args,
  ];
}

/** Starts a node and waits until it is ready. */
export async function serve(scope: Scope, options: ServeOptions): Promise<ServedNode> {
  const startMs = performance.now();
  const main = path.join(options.root ?? ROOT, path.relative(ROOT, MAIN));
  const child = new Child(scope, process.execPath, [main, ...serveArguments(options)], options);
  const line = await child.line(/^ready /);
  return new ServedNode(child, line.slice('ready '.length), performance.now() - startMs);
}

/** Starts a node that is expected to exit by itself. */
export function serveAndFail(scope: Scope, options: ServeOptions): Promise<Finished> {
  return run(scope, process.execPath, [MAIN, ...serveArguments(options)], { ...options, mayCrash: true });
}

/** Runs the CLI to completion. */
export function dqliteNode(scope: Scope, ...args: string[]): Promise<Finished> {
  return run(scope, process.execPath, [MAIN, ...args]);
}
