/** An LXD daemon and its clients, for programs in the namespaces of lxd.test.ts. Their working directory contains shim.so. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { NodeOptions } from '../../src/node/index.ts';
import { Child, run } from '../support/child.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import type { Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

export type Implementation = 'c' | 'ours';

const NODE_STARTED = /^shim started (\d+)$/gm;

assert.equal(process.ppid, 1, 'run lxd.test.js, which creates the namespaces for this program');
/** All processes end with the PID namespace. */
const scope: Scope = { after: () => {} };

export class Daemon {
  readonly name: string;
  readonly implementation: Implementation;
  readonly directory: string;
  readonly #env: NodeJS.ProcessEnv;
  readonly #shimEnv: NodeJS.ProcessEnv;
  #child!: Child;

  constructor(name: string, implementation: Implementation, nodeOptions: Partial<NodeOptions> = {}) {
    this.name = name;
    this.implementation = implementation;
    this.directory = path.resolve(name);
    this.#env = { ...process.env, LXD_DIR: this.directory, LXD_CONF: path.resolve('lxc') };
    this.#shimEnv = {
      LD_PRELOAD: path.resolve('shim.so'),
      SHIM_NODE: process.execPath,
      SHIM_MAIN: MAIN,
      SHIM_PROGRAM: path.join(ROOT, 'dist/test/interop/lxd-node-process.js'),
      SHIM_OPTIONS: JSON.stringify(nodeOptions),
    };
  }

  /** What LXD and its node have logged since `start`. */
  get log(): string {
    return this.#child.stderr;
  }

  /** LXD restarts its node when it bootstraps or joins a cluster, so only the last one is running. */
  get #nodePid(): number | undefined {
    return Array.from(this.log.matchAll(NODE_STARTED), ([, pid]) => Number(pid)).at(-1);
  }

  async start(): Promise<void> {
    const isOurs = this.implementation === 'ours';
    this.#child = new Child(scope, 'lxd', [], { env: isOurs ? { ...this.#env, ...this.#shimEnv } : this.#env });
    createInterface(this.#child.process.stderr).on('line', line => console.error(`${this.name}: ${line}`));
    await until(async () => {
      assert.equal(this.#child.process.exitCode, null, `${this.name} exited at startup`);
      return (await run(scope, 'lxd', ['waitready', '--timeout', '1'], { env: this.#env })).code === 0;
    }, `${this.name} is ready`);
    assert.equal(this.#nodePid !== undefined, isOurs, `whether ${this.name} runs on dqlite-node`);
  }

  async stop(): Promise<void> {
    await this.lxd('shutdown');
    assert.equal((await this.#child.end()).code, 0);
  }

  async kill(): Promise<void> {
    if (this.#nodePid !== undefined) process.kill(this.#nodePid, 'SIGKILL');
    this.#child.signal('SIGKILL');
    await this.#child.end();
  }

  lxc(...args: readonly string[]): Promise<string> {
    return this.#outputOf('lxc', args);
  }

  lxd(...args: readonly string[]): Promise<string> {
    return this.#outputOf('lxd', args);
  }

  async init(preseed: object): Promise<void> {
    await this.#outputOf('lxd', ['init', '--preseed'], JSON.stringify(preseed));
  }

  async #outputOf(program: string, args: readonly string[], input = ''): Promise<string> {
    const { code, stdout, stderr } = await run(scope, program, args, { env: this.#env, input });
    assert.equal(code, 0, `${program} ${args.join(' ')} on ${this.name}: ${stderr}`);
    return stdout;
  }
}

/** Writes profiles, and remembers every write that LXD has acknowledged. */
export class Profiles {
  readonly #created: string[] = [];
  readonly #notes = new Map<string, string>();
  #attempts = 0;

  /** The number of calls to `write` that have succeeded. */
  get count(): number {
    return this.#notes.size;
  }

  async write(daemon: Daemon): Promise<void> {
    const name = `profile-${this.#attempts++}`;
    const note = `Zürich's ${name}`;
    await daemon.lxc('profile', 'create', name);
    this.#created.push(name);
    await daemon.lxc('profile', 'set', name, 'user.note', note);
    this.#notes.set(name, note);
  }

  async check(daemon: Daemon): Promise<void> {
    const listing = await daemon.lxc('profile', 'list', '--format', 'json');
    const profiles = JSON.parse(listing) as { name: string; config: Record<string, string> }[];
    const notes = new Map(profiles.map(({ name, config }) => [name, config['user.note']]));
    for (const [name, note] of this.#notes) assert.equal(notes.get(name), note);
    const dump = await daemon.lxd('sql', 'global', '.dump');
    for (const name of this.#created) assert.ok(dump.includes(`'${name}'`), `${name} is missing from the dump`);
    assert.match(await daemon.lxd('sql', 'global', 'SELECT * FROM pragma_integrity_check'), /\| ok +\|/);
  }
}
