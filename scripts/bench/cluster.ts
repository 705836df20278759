/** Clusters of our nodes for measurements: one process each, on 127.0.0.1. */

import { spawn, type ChildProcess } from 'node:child_process';
import net from 'node:net';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { administer } from '../../src/client/index.ts';

const POLL_MS = 50;
/** The root directory of this build. */
export const ROOT: string = fileURLToPath(new URL('../../..', import.meta.url));
/** An option of V8 with which docs/operations/running-a-cluster.md starts nodes. */
const HEAP_GROWTH = '--heap-growing-percent=300';

/** A port of 127.0.0.1 on which nobody listens. */
export async function freePort(): Promise<number> {
  const server = net.createServer();
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as net.AddressInfo;
  await new Promise(resolve => server.close(resolve));
  return port;
}

export class NodeProcess {
  readonly id: bigint;
  readonly address: string;
  /** Differs from `address` if the other members connect through a relay. */
  readonly bindAddress: string;
  readonly #args: readonly string[];
  child: ChildProcess | undefined = undefined;
  /** Where it answers HTTP, if an option asks for that. */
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
    const identity = ['--id', String(id), '--address', address, '--dir', folder];
    if (bindAddress !== address) identity.push('--bind', bindAddress);
    this.#args = [
      HEAP_GROWTH,
      path.join(root, 'dist/src/cli/main.js'),
      'serve',
      ...identity,
      '--log-level',
      'error',
      ...args,
    ];
  }

  /** Resolves when it accepts connections. */
  async start(): Promise<void> {
    const child = spawn(process.execPath, this.#args, { stdio: ['ignore', 'pipe', 'inherit'] });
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

  /** SIGKILL; resolves at once. */
  async kill(): Promise<void> {
    this.child?.kill('SIGKILL');
  }

  async stop(): Promise<void> {
    const { child } = this;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const ended = new Promise(resolve => child.once('exit', resolve));
    child.kill('SIGTERM');
    await ended;
  }
}

/** Returns a port of 127.0.0.1 that forwards to `port`. */
export type Route = (port: number) => Promise<number>;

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
  const admin = administer({ servers: [nodes[0]!.address] });
  while ((await admin.servers()).filter(({ role }) => role === 'voter').length < count) await setTimeout(POLL_MS);
  return nodes;
}
