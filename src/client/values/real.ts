/** Binds integers as REAL. */

import { shareAcrossCopies } from './brand.ts';

/** A number that is bound as REAL even if it is an integer. Create one with `real`. */
export class Real {
  readonly value: number;

  constructor(value: number) {
    this.value = value;
  }
}
shareAcrossCopies(Real, 'Real');

/** Marks a number to be bound as REAL even if it is an integer: `real(1)` is 1.0. */
export function real(value: number): Real {
  return new Real(value);
}
