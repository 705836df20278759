/**
 * Shows test progress: one updating line on a terminal, otherwise one line per finished file. A failed test is printed in full
 * as soon as it ends, with the output of its file.
 */

import path from 'node:path';
import type { TestsStream } from 'node:test';
import { inspect } from 'node:util';

const SLOWEST_SHOWN = 8;
const REDRAW_MS = 500;
const CLEAR_LINE = '\r\x1b[K';

interface TestFile {
  readonly startMs: number;
  endMs?: number;
  tests: number;
  failed: number;
  output: string;
  readonly underWay: Set<string>;
  isTimedOut: boolean;
}

/** The fields of `details` in a `test:complete` event that its declared type omits. */
interface Details {
  readonly type?: string;
  readonly error?: Error & { readonly failureType?: string };
}

export class Progress {
  readonly #files = new Map<string, TestFile>();
  readonly #root: string;
  readonly #total: number;
  readonly #showsDetails: boolean;
  readonly #isTerminal = process.stdout.isTTY;
  readonly #startMs = performance.now();
  readonly #redraw: NodeJS.Timeout | undefined;
  #ended = 0;
  #tests = 0;
  #failed = 0;

  /** `root` is stripped from file names. With `details`, diagnostics are also printed for passing tests. */
  constructor(total: number, root: string, details: boolean) {
    this.#root = root;
    this.#total = total;
    this.#showsDetails = details;
    if (this.#isTerminal) this.#redraw = setInterval(() => this.#draw(), REDRAW_MS).unref();
  }

  /** Shows the run of one file. Its events may name another file, in which a test's function is defined. */
  watch(file: string, events: TestsStream): void {
    events.on('test:dequeue', ({ name }) => this.#begin(name, file));
    events.on('test:complete', ({ name, details }) => this.#end(name, file, details));
    events.on('test:diagnostic', ({ message, file: source }) => {
      if (this.#showsDetails && source !== undefined) this.#print(`${this.#nameOf(file)}: ${message}`);
    });
    events.on('test:stdout', ({ message }) => this.#keep(file, message));
    events.on('test:stderr', ({ message }) => this.#keep(file, message));
  }

  close(): void {
    clearInterval(this.#redraw);
    if (this.#isTerminal) process.stdout.write(CLEAR_LINE);
  }

  /** Returns what each file that timed out was running. */
  hung(limitMs: number): string[] {
    return [...this.#files]
      .filter(([, { isTimedOut }]) => isTimedOut)
      .map(([file, { underWay }]) => {
        const cause =
          underWay.size > 0
            ? `in ${[...underWay].map(name => `"${name}"`).join(', ')}`
            : 'after its tests: one of them has left a server, timer or process open';
        return `${this.#nameOf(file)} did not end within ${limitMs} ms and was killed ${cause}`;
      });
  }

  slowest(): string {
    return [...this.#files]
      .toSorted(([, a], [, b]) => secondsOf(b) - secondsOf(a))
      .slice(0, SLOWEST_SHOWN)
      .map(([file, entry]) => `${this.#nameOf(file)} ${secondsOf(entry).toFixed(1)} s`)
      .join(', ');
  }

  /** A file's process is reported as a test whose name is the path. */
  #begin(name: string, file: string): void {
    if (name !== file) this.#files.get(file)?.underWay.add(name);
    else {
      const startMs = performance.now();
      this.#files.set(file, { startMs, tests: 0, failed: 0, output: '', underWay: new Set(), isTimedOut: false });
    }
  }

  #end(name: string, file: string, { type, error }: Details): void {
    const entry = this.#files.get(file);
    if (entry === undefined) return;
    if (name !== file) {
      entry.underWay.delete(name);
      if (type === 'suite') return;
      entry.tests++;
      this.#tests++;
      if (error !== undefined && error.failureType !== 'subtestsFailed') this.#fail(file, entry, name, error);
      return;
    }
    entry.endMs = performance.now();
    entry.isTimedOut = error?.failureType === 'testTimeoutFailure';
    this.#ended++;
    // A process can fail without a failed test: through its exit code, or before its first test.
    if (error !== undefined && entry.failed === 0) this.#fail(file, entry, 'the whole file', error);
    if (this.#isTerminal) return;
    const result = entry.failed === 0 ? `${entry.tests} passed` : `${entry.failed} of ${entry.tests} failed`;
    this.#print(`${this.#ended}/${this.#total} ${this.#nameOf(file)}: ${result}, ${secondsOf(entry).toFixed(1)} s`);
  }

  #fail(file: string, entry: TestFile, name: string, error: Error): void {
    entry.failed++;
    this.#failed++;
    this.#print(`FAILED ${this.#nameOf(file)}: ${name}\n${inspect(error.cause ?? error)}\n${entry.output}`);
    entry.output = '';
  }

  #print(text: string): void {
    console.log(this.#isTerminal ? CLEAR_LINE + text : text);
  }

  #keep(file: string, text: string): void {
    const entry = this.#files.get(file);
    if (entry !== undefined) entry.output += text;
  }

  #draw(): void {
    const seconds = Math.round((performance.now() - this.#startMs) / 1000);
    const running = [...this.#files].filter(([, { endMs }]) => endMs === undefined).map(([file]) => this.#nameOf(file));
    const text = `${this.#ended}/${this.#total} files, ${this.#tests} tests, ${this.#failed} failed, ${seconds} s: ${running.join(', ')}`;
    process.stdout.write(CLEAR_LINE + text.slice(0, (process.stdout.columns || 80) - 1));
  }

  #nameOf(file: string): string {
    return path.relative(this.#root, file);
  }
}

function secondsOf({ startMs, endMs = performance.now() }: TestFile): number {
  return (endMs - startMs) / 1000;
}
