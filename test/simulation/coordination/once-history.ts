/**
 * Checks what callers with idempotency keys were told against the rows that their transactions have left:
 *
 * 1. Each key takes effect at most once.
 * 2. A call that fails, and does not report an unknown outcome, never takes effect.
 * 3. Every result for a key is that of the run that took effect.
 * 4. A request is rejected as different only if a different request has taken effect under its key.
 */

import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { Violation } from '../history.ts';

export const EFFECTS =
  'CREATE TABLE IF NOT EXISTS effect (key TEXT NOT NULL, author TEXT NOT NULL, value TEXT NOT NULL)';
export const ADD_EFFECT = 'INSERT INTO effect VALUES (?, ?, hex(randomblob(8))) RETURNING value';

/** A row of the table. The author is a call of `once`, or the arguments of an HTTP request. */
export interface Effect {
  readonly key: string;
  readonly author: string;
  readonly value: string;
}

export type Outcome =
  | { readonly kind: 'result'; readonly value: unknown; readonly mustBeAuthor: boolean }
  | { readonly kind: 'failed'; readonly reason: string }
  | { readonly kind: 'different' }
  | { readonly kind: 'unknown' };

export interface Call {
  readonly key: string;
  readonly author: string;
  /** Stays unknown if the caller is killed. */
  outcome: Outcome;
}

export class OnceHistory {
  readonly #prefix: string;
  readonly #calls: Call[] = [];
  #keys = 0;

  constructor(prefix: string) {
    this.#prefix = prefix;
  }

  /** Returns a new key, or a recent one that another call may be using. */
  key(random: SeededRandom): string {
    const number =
      this.#keys === 0 || random.chance(0.7) ? this.#keys++ : Math.max(0, this.#keys - 1 - random.below(4));
    return `${this.#prefix} ${number}`;
  }

  begin(key: string, author = `call ${this.#calls.length}`): Call {
    const call: Call = { key, author, outcome: { kind: 'unknown' } };
    this.#calls.push(call);
    return call;
  }

  /** Must be called with all rows, when nothing is in flight. Throws Violation. */
  verify(rows: readonly Effect[]): void {
    const effects = new Map<string, Effect>();
    for (const row of rows) {
      if (effects.has(row.key)) throw new Violation(`${row.key} took effect twice`);
      effects.set(row.key, row);
    }
    const possible = new Set<Effect>();
    for (const { key, author, outcome } of this.#calls) {
      const effect = effects.get(key);
      const isAuthor = effect?.author === author;
      if (outcome.kind === 'result' && (outcome.value !== effect?.value || (outcome.mustBeAuthor && !isAuthor))) {
        throw new Violation(`${key}: ${author} got ${String(outcome.value)}, the table has ${JSON.stringify(effect)}`);
      }
      if (outcome.kind === 'different' && (effect === undefined || isAuthor)) {
        throw new Violation(`${key}: ${author} was rejected as different, the table has ${JSON.stringify(effect)}`);
      }
      if (isAuthor && outcome.kind !== 'failed') possible.add(effect);
    }
    for (const { key, author, outcome } of this.#calls) {
      const effect = effects.get(key);
      if (outcome.kind !== 'failed' || effect?.author !== author || possible.has(effect)) continue;
      throw new Violation(`${key}: ${author} took effect although it failed with: ${outcome.reason}`);
    }
  }
}
