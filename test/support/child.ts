/**
 * A child process, with its output as lines and its exit as a promise. It is killed by process id when the test that started it
 * ends. The test fails if a node crashes in it.
 */

import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { crashRecordIn, reportCrash } from './crashes.ts';
import { within } from './wait.ts';
import type { Scope } from './temporary.ts';

export interface Exit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

export interface ChildOptions {
  readonly cwd?: string;
  readonly env?: NodeJS.ProcessEnv;
  /** Whether the test expects a node in this process to stop with an error. */
  readonly mayCrash?: boolean;
}

const CRASH_SIGNALS: ReadonlySet<string | null> = new Set(['SIGABRT', 'SIGBUS', 'SIGILL', 'SIGSEGV', 'SIGTRAP']);
/** The last line that Node.js prints after an uncaught exception. */
const UNCAUGHT_EXCEPTION = /\nNode\.js v\S+\s*$/;

// The test runner sets this on terminals, and programs would color the output that tests compare.
delete process.env['FORCE_COLOR'];

interface Watcher {
  readonly matches: (line: string) => boolean;
  readonly found: (line: string) => void;
}

/** scripts/test.ts sends SIGTERM to a hanging test file, whose child processes must then exit too. */
const running = new Set<ChildProcessWithoutNullStreams>();
process.once('SIGTERM', () => {
  for (const child of running) child.kill('SIGKILL');
  process.exit(143);
});

export class Child {
  readonly command: string;
  readonly process: ChildProcessWithoutNullStreams;
  /** Resolves when the process has exited and all its output has been read. */
  readonly exited: Promise<Exit>;
  /** Everything it has printed so far. */
  stdout = '';
  stderr = '';
  #watchers: Watcher[] = [];
  #isOver = false;

  constructor(scope: Scope, program: string, args: readonly string[], options: ChildOptions = {}) {
    this.command = [program, ...args].join(' ');
    const child = spawn(program, args, { ...options, stdio: ['pipe', 'pipe', 'pipe'] });
    this.process = child;
    running.add(child);
    child.stdin.on('error', () => {}); // it may end without reading
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      this.stdout += text;
      this.#look();
    });
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      this.stderr += text;
      this.#look();
    });
    this.exited = new Promise((resolve, reject) => {
      child.once('error', reject);
      child.once('close', (code, signal) => {
        this.#isOver = true;
        running.delete(child);
        this.#look();
        resolve({ code, signal });
      });
    });
    this.exited.catch(() => {});
    if (options.mayCrash !== true) this.#watchForCrash();
    scope.after(async () => {
      if (this.#isOver) return;
      child.kill('SIGKILL');
      await this.exited.catch(() => {});
    });
  }

  get pid(): number {
    return this.process.pid!;
  }

  get hasExited(): boolean {
    return this.#isOver;
  }

  /** Resolves with the first complete line of stdout or stderr that matches; rejects if the process ends before. */
  line(pattern: RegExp, deadlineMs?: number): Promise<string> {
    const seen = new Promise<string>((resolve, reject) => {
      this.#watchers.push({ matches: line => pattern.test(line), found: resolve });
      this.exited.then(
        ({ code, signal }) => reject(new Error(`${this.command} ended (${code ?? signal}):\n${this.stderr}`)),
        reject,
      );
      this.#look();
    });
    return within(seen, `a line like ${pattern} from ${this.command}\n${this.stdout}${this.stderr}`, deadlineMs);
  }

  /** Sends input and closes it. */
  input(text: string): void {
    this.process.stdin.end(text);
  }

  signal(signal: NodeJS.Signals): void {
    this.process.kill(signal);
  }

  async end(deadlineMs?: number): Promise<Exit> {
    try {
      return await within(this.exited, 'it ends', deadlineMs);
    } catch (error) {
      const { exitCode, signalCode } = this.process;
      const state = exitCode ?? signalCode;
      const what = state === null ? 'runs' : `ended with ${state}, but something holds its output`;
      throw new Error(`${this.command} still ${what}:\n${this.stderr}`, { cause: error });
    }
  }

  /** Returns the current and peak memory of the process in bytes, as Linux reports it. */
  memory(): { readonly rss: number; readonly peak: number } {
    const status = readFileSync(`/proc/${this.pid}/status`, 'utf8');
    const kib = (name: string): number => Number(new RegExp(`^${name}:\\s+(\\d+) kB`, 'm').exec(status)?.[1]);
    return { rss: kib('VmRSS') * 1024, peak: kib('VmHWM') * 1024 };
  }

  #watchForCrash(): void {
    let unchecked = '';
    this.process.stderr.on('data', (text: string) => {
      unchecked += text;
      const record = crashRecordIn(unchecked);
      if (record !== undefined) reportCrash(this.command, record);
      unchecked = unchecked.slice(unchecked.lastIndexOf('\n') + 1);
    });
    // The exit of any other program may be the application's own failure.
    if (!/\b(?:main\.js|start\.cjs) (?:serve|run) /.test(this.command)) return;
    this.process.once('close', (code, signal) => {
      const hasThrown = code === 1 && UNCAUGHT_EXCEPTION.test(this.stderr);
      if (hasThrown || CRASH_SIGNALS.has(signal))
        reportCrash(this.command, `${signal ?? 'uncaught exception'}\n${this.stderr}`);
    });
  }

  #look(): void {
    if (this.#watchers.length === 0) return;
    const lines = [...completeLines(this.stdout), ...completeLines(this.stderr)];
    this.#watchers = this.#watchers.filter(({ matches, found }) => {
      const line = lines.find(matches);
      if (line !== undefined) found(line);
      return line === undefined;
    });
  }
}

/** Splits text into lines, and drops an incomplete last line. */
export function completeLines(text: string): string[] {
  return text.split('\n').slice(0, -1);
}

export interface Finished extends Exit {
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs a program to completion. */
export async function run(
  scope: Scope,
  program: string,
  args: readonly string[],
  options: ChildOptions & { readonly input?: string; readonly deadlineMs?: number } = {},
): Promise<Finished> {
  const child = new Child(scope, program, args, options);
  child.input(options.input ?? '');
  const exit = await child.end(options.deadlineMs);
  return { ...exit, stdout: child.stdout, stderr: child.stderr };
}
