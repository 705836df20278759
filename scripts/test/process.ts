/**
 * Runs one test process with a time limit. `run()` of `node:test` cannot enforce one: current versions apply its timeout to
 * each test, inside the process, where neither an endless loop nor a leaked handle triggers it.
 */

import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { constants } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { ROOT } from '../../test/support/paths.ts';
import { parseLine, type Deferred, type TestEvent } from './events.ts';
import { SIMULATION_FLAGS } from './v8-flags.ts';

export interface TestProcess {
  readonly label: string;
  /** The arguments of `node`. */
  readonly args: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** How long the process may run without finishing a test. A limit for the whole file would fail long files on a slow machine. */
  readonly limitMs: number;
}

export interface Outcome {
  readonly name: string;
  readonly detail: string;
}

export interface ProcessResult {
  passed: number;
  readonly failures: Outcome[];
  readonly skips: Outcome[];
  readonly deferred: Deferred;
  readonly diagnostics: string[];
  /** The end of what the process printed. */
  output: string;
  seconds: number;
}

const REPORTER = new URL('reporter.js', import.meta.url).href;
const RUN_BATCH = fileURLToPath(new URL('run-batch.js', import.meta.url));
/** The tests start thousands of processes and threads, which would each compile the same modules. */
const COMPILE_CACHE = path.join(ROOT, 'dist/.compile-cache');
const MAX_OUTPUT_LENGTH = 100_000;
/** How long to read output after the exit. A descendant that has left the process group could hold the pipes forever. */
const DRAIN_MS = 5000;
const HAS_PROCESS_GROUPS = process.platform !== 'win32';

/** Each running process, with a function that describes its state. */
const running = new Map<ChildProcess, () => string>();

/** Kills the process, and the servers that it has started. */
function killGroup(child: ChildProcess): void {
  try {
    if (HAS_PROCESS_GROUPS) process.kill(-child.pid!, 'SIGKILL');
    else child.kill('SIGKILL');
  } catch {
    // All processes of the group have exited.
  }
}

/** A runner must call this, because the terminal's signals do not reach other process groups. */
export function killTestsOnExit(): void {
  process.on('exit', () => {
    for (const [child, describe] of running) {
      killGroup(child);
      console.log(describe());
    }
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => process.exit(128 + constants.signals[signal]));
  }
}

const SIMULATION_FILE = /^test\/(?:simulation\/|core\/(?:raft|page-file)\/|stress\/(?:node-sweep|raft)\.)/;

/** Returns the arguments that run test files in one process. A relative path names a source file. */
export function testFileArguments(...files: readonly string[]): string[] {
  const flags = files.every(file => SIMULATION_FILE.test(file)) ? SIMULATION_FLAGS : [];
  const compiled = files.map(file => path.resolve(ROOT, 'dist', file.replace(/\.ts$/, '.js')));
  return [...flags, `--test-reporter=${REPORTER}`, ...(files.length > 1 ? [RUN_BATCH] : []), ...compiled];
}

class Collector {
  readonly result: ProcessResult = {
    passed: 0,
    failures: [],
    skips: [],
    deferred: { tests: 0, repetitions: 0 },
    diagnostics: [],
    output: '',
    seconds: 0,
  };
  readonly unfinished = new Set<string>();
  isDone = false;
  #partialLine = '';
  readonly #onTestEnd: () => void;

  constructor(onTestEnd: () => void) {
    this.#onTestEnd = onTestEnd;
  }

  addStdout(text: string): void {
    const lines = (this.#partialLine + text).split('\n');
    this.#partialLine = lines.pop()!;
    for (const { output, event } of lines.map(parseLine)) {
      this.addOutput(output);
      if (event !== undefined) this.#addEvent(event);
    }
  }

  addOutput(text: string): void {
    this.result.output = (this.result.output + text).slice(-MAX_OUTPUT_LENGTH);
  }

  /** Names the last test that was reported as running. */
  failProcess(detail: string): void {
    this.result.failures.push({ name: [...this.unfinished].at(-1) ?? 'the whole file', detail });
  }

  #addEvent({ type, name, detail = '' }: TestEvent): void {
    if (type === 'end') this.#onTestEnd();
    if (type === 'start') this.unfinished.add(name);
    else if (type === 'end') this.unfinished.delete(name);
    else if (type === 'pass') this.result.passed++;
    else if (type === 'fail') this.result.failures.push({ name, detail });
    else if (type === 'skip') this.result.skips.push({ name, detail });
    else if (type === 'defer') this.result.deferred[name as keyof Deferred] += Number(detail);
    else if (type === 'done') this.isDone = true;
    else this.result.diagnostics.push(name);
  }
}

/** A timeout, a crash and an exit in the middle of a test all count as failures. */
export async function runTestProcess({ label, args, env, limitMs }: TestProcess): Promise<ProcessResult> {
  const startMs = performance.now();
  const child = spawn(process.execPath, args, {
    cwd: ROOT,
    env: {
      NODE_COMPILE_CACHE: COMPILE_CACHE,
      ...process.env,
      // A developer's settings must not give every test cluster an archive or a secret.
      DQLITE_ARCHIVE: undefined,
      DQLITE_SECRET_FILE: undefined,
      ...env,
      NODE_TEST_CONTEXT: undefined,
      SUMMARY_FILE: undefined,
    },
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: HAS_PROCESS_GROUPS,
  });
  let isTimedOut = false;
  let timer = setTimeout(() => {
    isTimedOut = true;
    killGroup(child);
  }, limitMs);
  const collector = new Collector(() => timer.refresh());
  const { result, unfinished } = collector;
  running.set(child, () => {
    const failures = result.failures.length > 0 ? `${describeFailures(label, result)}\n` : '';
    return `${failures}interrupted ${[label, ...unfinished].join(': ')}`;
  });
  child.stdout.setEncoding('utf8').on('data', (text: string) => collector.addStdout(text));
  child.stderr.setEncoding('utf8').on('data', (text: string) => collector.addOutput(text));

  child.once('exit', () => {
    killGroup(child);
    running.delete(child);
    clearTimeout(timer);
    timer = setTimeout(() => child.stdio.forEach(stream => stream?.destroy()), DRAIN_MS);
  });
  await once(child, 'close');
  clearTimeout(timer);

  const isExitExplained = child.exitCode === 0 || (child.exitCode === 1 && result.failures.length > 0);
  if (isTimedOut) {
    const hint = 'a test that blocks the event loop may not be reported, and a leaked handle keeps a file running';
    collector.failProcess(`killed at the time limit of ${limitMs / 1000} s (${hint})`);
  } else if (!isExitExplained) {
    collector.failProcess(`the process exited unexpectedly with ${child.signalCode ?? `code ${child.exitCode}`}`);
  } else if (!collector.isDone) {
    collector.failProcess('the process exited before its tests had finished, or it has no tests');
  }
  result.seconds = (performance.now() - startMs) / 1000;
  return result;
}

/** Returns the errors of a process, followed by its diagnostics and output. */
export function describeFailures(label: string, { failures, diagnostics, output }: ProcessResult): string {
  const errors = failures.map(({ name, detail }) => `FAILED ${label}: ${name}\n${detail}`);
  return [...errors, ...diagnostics, output].join('\n');
}
