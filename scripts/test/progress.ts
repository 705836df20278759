/** Shows test progress: one updating line on a terminal, otherwise one line per finished process. Failures are printed in full. */

import { describeFailures, type ProcessResult } from './process.ts';

const REDRAW_MS = 500;
const CLEAR_LINE = '\r\x1b[K';

export class Progress {
  readonly #running = new Set<string>();
  readonly #total: number;
  readonly #showsDetails: boolean;
  readonly #isTerminal = process.stdout.isTTY;
  readonly #startMs = performance.now();
  readonly #redraw: NodeJS.Timeout | undefined;
  #ended = 0;
  #failed = 0;

  /** With `details`, diagnostics are also printed for passing tests. */
  constructor(total: number, details: boolean) {
    this.#total = total;
    this.#showsDetails = details;
    if (this.#isTerminal) this.#redraw = setInterval(() => this.#draw(), REDRAW_MS).unref();
  }

  begin(file: string): void {
    this.#running.add(file);
  }

  end(file: string, result: ProcessResult): void {
    const { passed, failures, diagnostics, seconds } = result;
    this.#running.delete(file);
    this.#ended++;
    this.#failed += failures.length;
    if (failures.length > 0) this.#print(describeFailures(file, result));
    else if (this.#showsDetails) for (const message of diagnostics) this.#print(`${file}: ${message}`);
    if (this.#isTerminal) return;
    const counts =
      failures.length === 0 ? `${passed} passed` : `${failures.length} of ${passed + failures.length} failed`;
    this.#print(`${this.#ended}/${this.#total} ${file}: ${counts}, ${seconds.toFixed(1)} s`);
  }

  close(): void {
    clearInterval(this.#redraw);
    if (this.#isTerminal) process.stdout.write(CLEAR_LINE);
  }

  #print(text: string): void {
    console.log(this.#isTerminal ? CLEAR_LINE + text : text);
  }

  #draw(): void {
    const seconds = Math.round((performance.now() - this.#startMs) / 1000);
    const text = `${this.#ended}/${this.#total} done, ${this.#failed} failed, ${seconds} s: ${[...this.#running].join(', ')}`;
    process.stdout.write(CLEAR_LINE + text.slice(0, (process.stdout.columns || 80) - 1));
  }
}
