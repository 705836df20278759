/** Clusters of our nodes for measurements: one process each, on 127.0.0.1. */

import { spawn, type ChildProcess } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { administer } from '../../src/client/index.ts';
import { ROOT } from '../../test/support/paths.ts';
import { freePort } from '../../test/support/ports.ts';
import { stopProcess } from './processes.ts';

const POLL_MS = 50;
/** The V8 option that docs/operations/deployment.md uses to start nodes. */
export const HEAP_GROWTH = '--heap-growing-percent=300';

export function executableOf(root: string): string {
  const { bin } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as { bin: Record<string, string> };
  return path.join(root, bin['dqlite-node']!);
}

export class NodeProcess {
  readonly id: bigint;
  readonly address: string;
  /** Differs from `address` if the other members connect through a relay. */
  readonly bindAddress: string;
  readonly directory: string;
  readonly #args: readonly string[];
  child: ChildProcess | undefined = undefined;
  /** The HTTP address, if HTTP is enabled. */
  httpAddress = '';

  constructor(
    id: bigint,
    address: string,
    folder: string,
    args: readonly string[],
    root: string = ROOT,
    bindAddress: string = address,
  ) {
    this.id = id;
    this.address = address;
    this.bindAddress = bindAddress;
    this.directory = folder;
    const identity = ['--id', String(id), '--address', address, '--dir', folder];
    if (bindAddress !== address) identity.push('--bind', bindAddress);
    this.#args = [HEAP_GROWTH, executableOf(root), 'serve', ...identity, '--log-level', 'error', ...args];
  }

  /** Resolves when it accepts connections. */
  async start(env: NodeJS.ProcessEnv = {}): Promise<void> {
    const child = spawn(process.execPath, this.#args, {
      stdio: ['ignore', 'pipe', 'inherit'],
      env: { ...process.env, ...env },
    });
    this.child = child;
    await new Promise<void>((resolve, reject) => {
      let printed = '';
      child.stdout.on('data', (text: Buffer) => {
        printed += text.toString();
        this.httpAddress = /^http (.*)\n/m.exec(printed)?.[1] ?? '';
        if (/^ready .*\n/m.test(printed)) resolve();
      });
      child.once('exit', code => reject(new Error(`node ${this.id} ended with ${code}`)));
    });
  }

  /** Sends SIGKILL, and does not wait for the exit. */
  async kill(): Promise<void> {
    this.child?.kill('SIGKILL');
  }

  stop(): Promise<void> {
    return stopProcess(this.child);
  }

  async restart(): Promise<void> {
    await this.stop();
    await this.start();
  }
}

export async function startNode(folder: string, args: readonly string[], id = 1n): Promise<NodeProcess> {
  const node = new NodeProcess(id, `127.0.0.1:${await freePort()}`, folder, args);
  await node.start();
  return node;
}

export async function untilVoters(address: string, count: number): Promise<void> {
  const admin = administer({ servers: [address] });
  while ((await admin.servers()).filter(({ role }) => role === 'voter').length < count) await setTimeout(POLL_MS);
}

/** Returns a port of 127.0.0.1 that forwards to `port`. `isFar` means that `port` is not on the leader's machine. */
export type Route = (port: number, isFar?: boolean) => Promise<number>;

/** Starts up to three nodes, which become voters. `root` selects the build. Members reach each other through `route`. */
export async function startCluster(
  folder: string,
  count: number,
  args: readonly string[],
  root: string = ROOT,
  route?: Route,
): Promise<NodeProcess[]> {
  const nodes: NodeProcess[] = [];
  for (let number = 1; number <= count; number++) {
    const port = await freePort();
    const address = `127.0.0.1:${(await route?.(port)) ?? port}`;
    const join = number === 1 ? [] : ['--join', nodes[0]!.address];
    const node = new NodeProcess(
      BigInt(number),
      address,
      path.join(folder, String(number)),
      [...args, ...join],
      root,
      `127.0.0.1:${port}`,
    );
    await node.start();
    nodes.push(node);
  }
  await untilVoters(nodes[0]!.address, count);
  return nodes;
}
