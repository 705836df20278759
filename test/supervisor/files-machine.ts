/** A machine that runs `dqlite-node run --replicate-files` with a script as its application. */

import fs from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { connect, type Client } from '../../src/client/index.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { Child, run } from '../support/child.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';
import { GLOBS, localFiles } from './file-trees.ts';

export const IDLE = 'setInterval(() => {}, 1000)';

export class Machine {
  readonly directory: string;
  readonly address: string;
  supervisor!: Child;
  /** More variables for the next start. */
  env: NodeJS.ProcessEnv = {};
  readonly #t: TestContext;

  static async create(t: TestContext): Promise<Machine> {
    return new Machine(t, `127.0.0.1:${await freePort()}`);
  }

  private constructor(t: TestContext, address: string) {
    this.#t = t;
    this.address = address;
    this.directory = fs.realpathSync(temporaryDirectory(t));
  }

  at(name: string): string {
    return path.join(this.directory, name);
  }

  write(name: string, content: string | Buffer, mode = 0o644): void {
    fs.mkdirSync(path.dirname(this.at(name)), { recursive: true });
    fs.writeFileSync(this.at(name), content, { mode });
  }

  read(name: string): string {
    return fs.readFileSync(this.at(name), 'utf8');
  }

  start(command: readonly string[], options: readonly string[] = GLOBS): Child {
    const args = [MAIN, 'run', '--address', this.address, ...options, '--', process.execPath, ...command];
    const env = { ...process.env, ...this.env };
    return (this.supervisor = new Child(this.#t, process.execPath, args, { cwd: this.directory, env }));
  }

  /** Resolves when the application has run a script, after which it stays alive. */
  async run(script = '', options?: readonly string[]): Promise<void> {
    await this.start(['-e', `${script}; console.log('ready'); ${IDLE}`], options).line(/^ready$/);
  }

  async kill(): Promise<void> {
    this.supervisor.signal('SIGKILL');
    await this.supervisor.end();
  }

  exec(script: string): ReturnType<typeof run> {
    return this.command('exec', '--', process.execPath, '-e', script);
  }

  command(...args: string[]): ReturnType<typeof run> {
    return run(this.#t, process.execPath, [MAIN, ...args], { cwd: this.directory });
  }

  connect(): Promise<Client> {
    return connect({ servers: [this.address], database: 'dqlite-node-files-app' });
  }

  /** Returns the cluster's version of a file. */
  async stored(name: string): Promise<string | undefined> {
    await using client = await this.connect();
    const sql = 'SELECT CAST(data AS TEXT) AS text FROM file JOIN content USING (hash) WHERE name = ?';
    return (await client.query<{ text: string }>(sql, [name]).first())?.text;
  }

  async shows(pattern: RegExp): Promise<void> {
    const isShown = async (): Promise<boolean> =>
      pattern.test((await clusterStatus(nodejsHost(), [this.address])).problems.join('\n'));
    await until(isShown, `status shows ${pattern}`);
  }

  /** The contents of the files that were moved aside. */
  get aside(): string[] {
    const directory = this.at('dqlite-data/files/aside');
    const files = fs.existsSync(directory) ? localFiles(directory, true).filter(({ hash }) => hash) : [];
    return files.map(({ name }) => fs.readFileSync(path.join(directory, name), 'utf8')).toSorted();
  }
}
