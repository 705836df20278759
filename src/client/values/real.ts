/** Whole numbers that are sent as REAL. */

/** A number that is sent as REAL, even if it is whole. Made by `real`. */
export class Real {
  readonly value: number;

  constructor(value: number) {
    this.value = value;
  }
}

/** Returns a parameter that SQLite receives as REAL, although the number may be whole: `real(1)` is 1.0. */
export function real(value: number): Real {
  return new Real(value);
}
