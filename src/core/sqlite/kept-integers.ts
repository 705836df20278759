/**
 * Keeps a statement's integer parameters bound between executions (design rules, "Bound parameters").
 *
 * SQLite recompiles a statement if a parameter that its plan depends on, such as that of `LIMIT ?`, is cleared. Binding the same
 * integer again keeps the plan.
 */

import type { Exports, Pointer } from './internals/wasm.ts';

/** The parameter is NULL, or has a value that must not outlive the execution. */
const OTHER = 0;
/** The current execution has bound an integer. */
const SUPPLIED = 1;
/** The parameter still has the integer of an earlier execution. */
const LEFT_OVER = 2;

export class KeptIntegers {
  readonly #exports: Exports;
  readonly #statement: Pointer;
  /** The state of each parameter, by its index. Indexes start at 1. */
  readonly #states: Uint8Array;

  /** All parameters of the statement must be NULL. */
  constructor(exports: Exports, statement: Pointer, parameterCount: number) {
    this.#exports = exports;
    this.#statement = statement;
    this.#states = new Uint8Array(parameterCount + 1);
  }

  recordBinding(index: number, isInteger: boolean): void {
    this.#states[index] = isInteger ? SUPPLIED : OTHER;
  }

  /** Sets the parameters that this execution has not supplied to NULL. */
  beginExecution(): void {
    const states = this.#states;
    for (let index = 1; index < states.length; index++) {
      if (states[index] !== LEFT_OVER) continue;
      this.#exports.sqlite3_bind_null(this.#statement, index);
      states[index] = OTHER;
    }
  }

  /** Releases all values except integers. The statement must be reset. */
  endExecution(): void {
    const states = this.#states;
    for (let index = 1; index < states.length; index++) {
      if (states[index] === OTHER) this.#exports.sqlite3_bind_null(this.#statement, index);
      else states[index] = LEFT_OVER;
    }
  }
}
