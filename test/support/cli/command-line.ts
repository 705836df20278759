/**
 * Runs many `dqlite-node` commands in one process, for long transcripts, because starting a process takes longer than most
 * commands. Output and exit codes are the same. Checks that no open resource would keep a process from exiting. Signals,
 * terminals and `main.ts` itself need a `Child`.
 */

import path from 'node:path';
import { Child, type Finished } from '../child.ts';
import { ROOT } from '../paths.ts';
import type { Scope } from '../temporary.ts';

export interface CommandRequest {
  readonly args: string[];
  readonly cwd: string;
  /** All of the standard input. */
  readonly input: string;
  /** Variables to set for this run. */
  readonly env: Readonly<Record<string, string>>;
}

interface RunOptions extends Partial<Omit<CommandRequest, 'args'>> {
  readonly deadlineMs?: number;
}

const PROGRAM = path.join(ROOT, 'dist/test/support/cli/command-line-process.js');

export class CommandLine {
  readonly #child: Child;
  #count = 0;

  constructor(scope: Scope) {
    this.#child = new Child(scope, process.execPath, [PROGRAM]);
  }

  /** Like `dqliteNode` in serve.ts, for tests that need no separate process. */
  readonly dqliteNode = (...args: string[]): Promise<Finished> => this.run(args);

  async run(
    args: readonly string[],
    { cwd = ROOT, input = '', env = {}, deadlineMs }: RunOptions = {},
  ): Promise<Finished> {
    const request: CommandRequest = { args: [...args], cwd, input, env };
    this.#child.process.stdin.write(`${JSON.stringify(request)}\n`);
    const prefix = `answer ${this.#count++} `;
    const line = await this.#child.line(new RegExp(`^${prefix}`), deadlineMs);
    // Each wait copies and searches all the output, which would take gigabytes after thousands of commands.
    this.#child.stdout = this.#child.stdout.replace(`${line}\n`, '');
    return JSON.parse(line.slice(prefix.length)) as Finished;
  }
}
