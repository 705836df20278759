/** The texts of writes that took long the last time: they run on another thread from the start. */

import { NO_KEY } from './sql-text.ts';

const MAX_TEXTS = 200;

export class LongTexts {
  readonly #keys = new Set<string>();

  has(key: string): boolean {
    return this.#keys.size > 0 && this.#keys.has(key);
  }

  add(key: string): void {
    if (key === NO_KEY) return;
    if (this.#keys.size >= MAX_TEXTS) for (const oldest of [...this.#keys].slice(0, 1)) this.#keys.delete(oldest);
    this.#keys.add(key);
  }

  delete(key: string): void {
    this.#keys.delete(key);
  }
}
