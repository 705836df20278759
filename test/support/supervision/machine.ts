/** A machine that runs `dqlite-node run` with the application `counter.ts`. */

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync } from 'node:fs';
import http from 'node:http';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import { Child } from '../child.ts';
import { MAIN, ROOT } from '../paths.ts';
import type { Scope } from '../temporary.ts';
import type { Accounts } from './accounts.ts';

const COUNTER: readonly string[] = [process.execPath, path.join(ROOT, 'dist/test/support/supervision/counter.js')];

export interface CounterAnswer {
  readonly machine: string;
  readonly pid: number;
  readonly epoch: number;
  /** The stored number, if the request has written one. */
  readonly n?: number;
  readonly accounts?: Accounts;
  /** Whether the request has saved its document. */
  readonly isSaved?: boolean;
}

export interface MachineSetting {
  readonly name: string;
  /** The working directory. */
  readonly directory: string;
  readonly host: string;
  /** The first of five ports: the node, `--listen`, `--to`, `--health` and `--http`. */
  readonly port: number;
  readonly args: readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  /** A command that runs the supervisor, such as `ip netns exec`. */
  readonly prefix?: readonly string[];
}

/** What one supervisor does differently. */
export interface Launch {
  /** The command line of another version. */
  readonly main?: string;
  /** Replaces the `args` of the machine. */
  readonly args?: readonly string[];
  /** Replaces `--replicate app.db`. */
  readonly databases?: readonly string[];
  /** A command that runs the application. */
  readonly wrapper?: readonly string[];
  /** Overrides environment variables of the machine. */
  readonly env?: Readonly<Record<string, string>>;
}

export class SupervisedMachine {
  readonly name: string;
  readonly address: string;
  readonly listen: string;
  readonly health: string;
  readonly http: string;
  readonly directory: string;
  /** All its supervisors so far. */
  readonly children: Child[] = [];
  readonly #scope: Scope;
  readonly #setting: MachineSetting;

  constructor(scope: Scope, setting: MachineSetting) {
    const { name, host, port, directory } = setting;
    this.#scope = scope;
    this.#setting = setting;
    this.name = name;
    this.directory = directory;
    this.address = `${host}:${port}`;
    this.listen = `${host}:${port + 1}`;
    this.health = `${host}:${port + 3}`;
    this.http = `127.0.0.1:${port + 4}`;
    mkdirSync(directory, { recursive: true });
  }

  get supervisor(): Child {
    return this.children.at(-1)!;
  }

  /** The instances of the application that have started here. */
  get starts(): { readonly pid: number; readonly epoch: number }[] {
    const lines = this.children.flatMap(({ stdout }) => [...stdout.matchAll(/^started (\d+) (\d+)$/gm)]);
    return lines.map(([, pid, epoch]) => ({ pid: Number(pid), epoch: Number(epoch) }));
  }

  /** Returns when a supervisor here started an epoch later than this one, or undefined. */
  startMsAfter(epoch: number): number | undefined {
    const lines = this.supervisor.stderr.matchAll(/^time=(\S+) .*"starting the application".* epoch=(\d+)$/gm);
    const time = [...lines].find(([, , number]) => Number(number) > epoch)?.[1];
    return time === undefined ? undefined : Date.parse(time);
  }

  start(all: readonly SupervisedMachine[], changes: Launch = {}): Child {
    const { args = this.#setting.args, databases = ['--replicate', 'app.db'], wrapper = [] } = changes;
    const { name, directory, port, env, prefix = [] } = this.#setting;
    const [program, ...words] = [
      ...[...prefix, process.execPath, changes.main ?? MAIN, 'run', '--address', this.address],
      ...['--join', all.map(({ address }) => address).join(), '--listen', this.listen, '--to', `127.0.0.1:${port + 2}`],
      ...[...databases, '--health', this.health, '--http', this.http, ...args, '--', ...wrapper, ...COUNTER],
    ];
    const variables = { ...process.env, ...env, ...changes.env, MACHINE: name, PORT: String(port + 2) };
    this.children.push(new Child(this.#scope, program!, words, { cwd: directory, env: variables }));
    return this.supervisor;
  }

  /** Sends a request through this machine's `--listen` port. */
  ask(route: string, timeoutMs = 60_000): Promise<CounterAnswer> {
    return new Promise((resolve, reject) => {
      const options = { agent: false, signal: AbortSignal.timeout(timeoutMs) };
      const request = http.get(`http://${this.listen}${route}`, options, response => {
        resolve(json(response) as Promise<CounterAnswer>);
      });
      request.on('error', reject);
    });
  }

  /** The process id of the current supervisor's guard. */
  get guard(): number {
    const { pid } = this.supervisor;
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ');
    return Number(children.find(child => commandOf(Number(child)).startsWith('application guard')));
  }
}

function commandOf(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8');
  } catch {
    return '';
  }
}

/** A zombie has no command line. */
export const isAlive = (pid: number): boolean => commandOf(pid) !== '';

/** Checks the rows of `counter.ts`, in the order of their rowids. */
export function checkCounts(rows: readonly { n: number; epoch: number }[], acknowledged: readonly number[]): void {
  for (const [position, { n, epoch }] of rows.entries()) {
    const before = rows[position - 1] ?? { n: 0, epoch: 0 };
    assert.ok(epoch >= before.epoch, `epoch ${epoch} wrote after epoch ${before.epoch} had begun`);
    assert.ok(n > before.n, `epoch ${epoch} wrote ${n} after epoch ${before.epoch} had written ${before.n}`);
  }
  const stored = new Set(rows.map(({ n }) => n));
  assert.deepEqual(
    acknowledged.filter(n => !stored.has(n)),
    [],
    'acknowledged writes are lost',
  );
}
