/** C dqlite: Debian's node and shell, or the node program in `DQLITE_C_NODE`. */

import assert from 'node:assert/strict';
import { accessSync, constants, mkdirSync } from 'node:fs';
import http from 'node:http';
import path from 'node:path';
import { administer } from '../../../src/client/index.ts';
import { Child, run, type Exit, type Finished } from '../child.ts';
import { until } from '../wait.ts';
import { ROOT } from '../paths.ts';
import { freePort } from '../ports.ts';
import type { Scope } from '../temporary.ts';
import { Connection } from '../client/connection.ts';

/** The id of a node that bootstraps a cluster by itself. */
export const FOUNDER_ID = 0x2dc171858c3155ben;

/** A program with the interface of `test/interop/c-node.c`, which replaces Debian's C nodes. */
export const C_NODE_PROGRAM: string | undefined = process.env['DQLITE_C_NODE'];
/** Whether that program runs C dqlite 1.18.3 or later. Tests need to know this independently of the leader's probe. */
export const C_NODE_SHRINKS: boolean = process.env['DQLITE_C_NODE_SHRINKS'] === '1';

/** The default of C dqlite, which `dqlite-demo` uses. */
const SNAPSHOT_THRESHOLD = 1024;
const START_MS = 15_000;
const STOP_MS = 20_000;

/** Throws unless all programs are installed, so that a suite that tests against them cannot pass without them. */
export function needPrograms(...programs: readonly string[]): void {
  const folders = (process.env['PATH'] ?? '').split(path.delimiter);
  const isInstalled = (program: string): boolean =>
    folders.some(folder => {
      try {
        accessSync(path.join(folder, program), constants.X_OK);
        return true;
      } catch {
        return false;
      }
    });
  const missing = programs.filter(program => !isInstalled(program));
  if (missing.length === 0) return;
  throw new Error(`${missing.join(', ')} not found: on Debian, see the packages in .ci/run`);
}

/** Compiles `test/interop/c-node.c` into a directory, unless `DQLITE_C_NODE` is set. Returns the program's path. */
export async function compileCNode(scope: Scope, directory: string): Promise<string> {
  if (C_NODE_PROGRAM !== undefined) return C_NODE_PROGRAM;
  const program = path.join(directory, 'c-node');
  const source = path.join(ROOT, 'test/interop/c-node.c');
  const compiled = await run(scope, 'gcc', ['-Wall', '-Werror', '-o', program, source, '-ldqlite']);
  assert.equal(compiled.code, 0, `apt-get install libdqlite-dev gcc libc6-dev\n${compiled.stderr}`);
  return program;
}

/** Returns the data directory, below `base`, of the demo node with this address. */
export function dataFolder(base: string, address: string): string {
  const folder = path.join(base, address);
  mkdirSync(folder, { recursive: true });
  return folder;
}

/** A C node: the program in `DQLITE_C_NODE`, or else C dqlite 1.11.1 in Go's application layer, `dqlite-demo`. */
export class CNode {
  readonly child: Child;
  readonly address: string;
  readonly #isReady: () => Promise<boolean>;

  private constructor(child: Child, address: string, isReady: () => Promise<boolean>) {
    this.child = child;
    this.address = address;
    this.#isReady = isReady;
  }

  /** Starts the process without waiting for it. Its data is in `dataFolder(base, address)`. */
  static async spawn(
    scope: Scope,
    base: string,
    address: string,
    id: bigint = FOUNDER_ID,
    cluster: readonly string[] = [],
  ): Promise<CNode> {
    if (C_NODE_PROGRAM !== undefined) {
      const args = [dataFolder(base, address), String(id), address, String(SNAPSHOT_THRESHOLD)];
      const child = new Child(scope, C_NODE_PROGRAM, args);
      return new CNode(child, address, async () => child.stdout.includes('ready'));
    }
    const api = `127.0.0.1:${await freePort()}`;
    const join = cluster.flatMap(server => ['--join', server]);
    const child = new Child(scope, 'dqlite-demo', ['--api', api, '--db', address, '--dir', base, ...join]);
    // Its HTTP server starts last, after it has found the leader, and only then does it handle signals.
    return new CNode(child, address, () => answers(api));
  }

  /** Starts it and waits until it leads. */
  static async start(scope: Scope, base: string, address: string): Promise<CNode> {
    const node = await CNode.spawn(scope, base, address);
    await node.#until(async () => (await node.#leads()) && (await node.#isReady()), 'leads');
    return node;
  }

  /**
   * Starts a node that belongs to a cluster, or joins `cluster` as a spare. `dqlite-demo` ignores `id`, and promotes itself if
   * there are fewer than three voters.
   */
  static async join(
    scope: Scope,
    base: string,
    address: string,
    id: bigint,
    cluster: readonly string[] = [],
  ): Promise<CNode> {
    const node = await CNode.spawn(scope, base, address, id, cluster);
    await node.#until(node.#isReady, 'has joined');
    if (C_NODE_PROGRAM !== undefined && cluster.length > 0)
      await administer({ servers: cluster }).add({ id, address, role: 'spare' });
    return node;
  }

  async #until(isSo: () => Promise<boolean>, what: string): Promise<void> {
    const { child } = this;
    await until(
      () => {
        if (child.hasExited) throw new Error(`the C node ended:\n${child.stdout}${child.stderr}`);
        return isSo();
      },
      `the C node at ${this.address} ${what}\n${child.stdout}${child.stderr}`,
      START_MS,
    );
  }

  async #leads(): Promise<boolean> {
    let client: Connection | undefined;
    try {
      client = await Connection.connect(this.address);
      const answer = await client.call({ kind: 'leader' });
      return answer.kind === 'server' && answer.address === this.address;
    } catch {
      return false;
    } finally {
      client?.close();
    }
  }

  /** Stops it as its service manager does. */
  async stop(): Promise<void> {
    if (C_NODE_PROGRAM === undefined) this.child.signal('SIGTERM');
    else this.child.input('');
    const { code, signal } = await this.child.end(STOP_MS);
    if (code !== 0) throw new Error(`the C node ended with ${code ?? signal}:\n${this.child.stderr}`);
  }

  async kill(): Promise<Exit> {
    this.child.signal('SIGKILL');
    return this.child.end(STOP_MS);
  }
}

/** Whether an HTTP server responds, with any status. */
function answers(address: string): Promise<boolean> {
  return new Promise(resolve => {
    http
      .get(`http://${address}/key`, response => {
        response.resume();
        resolve(true);
      })
      .once('error', () => resolve(false));
  });
}

/** Debian's shell: `dqlite -s address database`, with its input. */
export function dqliteShell(scope: Scope, args: readonly string[], input = '', cwd?: string): Promise<Finished> {
  return run(scope, 'dqlite', args, { input, ...(cwd === undefined ? {} : { cwd }) });
}
