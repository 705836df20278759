/** A progress bar on stderr, if that is a terminal. It disappears at the end. */

const INTERVAL_MS = 100;
const BAR_WIDTH = 24;

export class ProgressLine {
  readonly #title: string;
  readonly #isShown: boolean = process.stderr.isTTY;
  #lastMs = performance.now();
  #drawn = false;

  constructor(title: string) {
    this.#title = title;
  }

  /** `done` and `total` have the same unit. `detail` is shown after the bar. */
  update(done: number, total: number, detail = ''): void {
    if (!this.#isShown) return;
    const nowMs = performance.now();
    if (nowMs - this.#lastMs < INTERVAL_MS) return;
    this.#lastMs = nowMs;
    this.#drawn = true;
    const part = total > 0 ? Math.min(1, done / total) : 1;
    const filled = Math.round(part * BAR_WIDTH);
    const bar = '#'.repeat(filled) + '.'.repeat(BAR_WIDTH - filled);
    const percent = String(Math.floor(part * 100)).padStart(3);
    const line = `${this.#title} [${bar}] ${percent}% ${detail}`;
    process.stderr.write(`\r${line.slice(0, (process.stderr.columns ?? 80) - 1)}\u001B[K`);
  }

  /** Removes the bar. */
  end(): void {
    if (this.#drawn) process.stderr.write('\r\u001B[K');
    this.#drawn = false;
  }
}
