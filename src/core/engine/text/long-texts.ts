/** The SQL strings of writes that were slow last time. They start directly on a runner. */

import { NO_KEY } from './sql-text.ts';

const MAX_SLOW_WRITES = 200;

export class SlowWrites {
  readonly #keys = new Set<string>();

  has(key: string): boolean {
    return this.#keys.size > 0 && this.#keys.has(key);
  }

  add(key: string): void {
    if (key === NO_KEY) return;
    if (this.#keys.size >= MAX_SLOW_WRITES) for (const oldest of [...this.#keys].slice(0, 1)) this.#keys.delete(oldest);
    this.#keys.add(key);
  }

  delete(key: string): void {
    this.#keys.delete(key);
  }
}
