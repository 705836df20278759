/** Binds integers as REAL. */

/** A number that is bound as REAL even if it is an integer. Create one with `real`. */
export class Real {
  readonly value: number;

  constructor(value: number) {
    this.value = value;
  }
}

/** Marks a number to be bound as REAL even if it is an integer: `real(1)` is 1.0. */
export function real(value: number): Real {
  return new Real(value);
}
