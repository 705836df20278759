/** A cluster set up as documented: each node always starts with the same command, and all have the same `--join` list. */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { administer, type Cluster, type Server } from '../../../src/client/index.ts';
import { Child } from '../child.ts';
import { MAIN } from '../paths.ts';
import { freePort } from '../ports.ts';
import { dqliteNode } from './serve.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';
import { until } from '../wait.ts';

const DEADLINE_MS = 60_000;

export class JoiningNode {
  readonly address: string;
  readonly directory: string;
  /** Options that this node has besides its address, directory and list. */
  readonly #args: readonly string[];
  readonly #scope: Scope;
  #child: Child | undefined = undefined;

  constructor(scope: Scope, address: string, args: readonly string[]) {
    this.#scope = scope;
    this.address = address;
    this.directory = path.join(temporaryDirectory(scope), 'data');
    this.#args = args;
  }

  get child(): Child {
    assert.ok(this.#child !== undefined, `${this.address} runs`);
    return this.#child;
  }

  async start(): Promise<void> {
    const args = [MAIN, 'serve', '--address', this.address, '--dir', this.directory, ...this.#args];
    this.#child = new Child(this.#scope, process.execPath, args);
    await this.#child.line(/^ready /, DEADLINE_MS);
  }

  async stop(): Promise<void> {
    this.child.signal('SIGTERM');
    assert.deepEqual(await this.child.end(DEADLINE_MS), { code: 0, signal: null }, this.child.stderr);
  }

  async kill(): Promise<void> {
    this.child.signal('SIGKILL');
    await this.child.end(DEADLINE_MS);
  }

  /** Kills the process and erases its disk. */
  async wipe(): Promise<void> {
    await this.kill();
    rmSync(this.directory, { recursive: true });
  }
}

interface JoiningOptions {
  /** The nodes start with `--id 1`, `--id 2` and so on. */
  readonly hasIds?: boolean;
  /** Additional options for all nodes. */
  readonly args?: readonly string[];
  /** The first node's advertised address, and its bind address. */
  readonly firstAddress?: string;
  readonly firstBind?: string;
}

export class JoiningCluster {
  readonly nodes: readonly JoiningNode[];
  readonly addresses: readonly string[];

  private constructor(scope: Scope, addresses: readonly string[], options: JoiningOptions) {
    this.addresses = addresses;
    const { hasIds = false, args = [], firstBind } = options;
    const common = ['--join', addresses.join(','), ...args];
    this.nodes = addresses.map((address, i) => {
      const id = hasIds ? ['--id', String(i + 1)] : [];
      const bind = i === 0 && firstBind !== undefined ? ['--bind', firstBind] : [];
      return new JoiningNode(scope, address, [...common, ...id, ...bind]);
    });
  }

  /** Starts this many nodes, which wait to be bootstrapped. */
  static async start(scope: Scope, count: number, options: JoiningOptions = {}): Promise<JoiningCluster> {
    const addresses = options.firstAddress === undefined ? [] : [options.firstAddress];
    while (addresses.length < count) addresses.push(`127.0.0.1:${await freePort()}`);
    const cluster = new JoiningCluster(scope, addresses, options);
    await Promise.all(cluster.nodes.map(node => node.start()));
    return cluster;
  }

  /** Starts this many nodes, and bootstraps their cluster. */
  static async found(scope: Scope, count: number, options: JoiningOptions = {}): Promise<JoiningCluster> {
    const cluster = await JoiningCluster.start(scope, count, options);
    const { code, stderr } = await dqliteNode(scope, 'bootstrap', '-s', cluster.addresses[0]!);
    assert.equal(code, 0, stderr);
    await cluster.voters(count);
    return cluster;
  }

  get admin(): Cluster {
    return administer({ servers: this.addresses, acquireTimeoutMs: DEADLINE_MS });
  }

  /** Waits until the cluster has that many voters and no other member. */
  voters(count: number): Promise<readonly Server[]> {
    const isSo = (servers: readonly Server[]): boolean =>
      servers.length === count && servers.every(({ role }) => role === 'voter');
    return this.members(isSo, `${count} voters`);
  }

  /** Waits until the members satisfy a condition. */
  async members(isSo: (servers: readonly Server[]) => boolean, what: string): Promise<readonly Server[]> {
    let servers: readonly Server[] = [];
    try {
      await until(async () => isSo((servers = await this.admin.servers())), what, DEADLINE_MS);
    } catch (error) {
      throw this.#explained(error);
    }
    return servers;
  }

  /** Waits until a node reports that it is a member and has a role. */
  async joined(node: JoiningNode): Promise<void> {
    try {
      await node.child.line(/this node belongs to the cluster/, DEADLINE_MS);
    } catch (error) {
      throw this.#explained(error);
    }
  }

  #explained(error: unknown): Error {
    const said = this.nodes.map(({ address, child }) => `--- ${address}\n${child.stderr}`).join('');
    return new Error(`${String(error)}\n${said}`, { cause: error });
  }

  async leader(): Promise<JoiningNode> {
    const { address } = await this.admin.leader();
    return this.nodes.find(node => node.address === address)!;
  }
}
