/** Binds integers as REAL. */

/** A number that is bound as REAL even if it is an integer. Create one with `real`. */
export class Real {
  readonly value: number;

  constructor(value: number) {
    this.value = value;
  }
}
enableCrossBundleInstanceof(Real, 'Real');

/** Marks a number to be bound as REAL even if it is an integer: `real(1)` is 1.0. */
export function real(value: number): Real {
  return new Real(value);
}

/**
 * Makes `instanceof` recognize instances from another copy of this package. Next.js bundles one copy for pages and one for
 * route handlers, and an application may share one client between them through a global variable.
 */
export function enableCrossBundleInstanceof(type: { readonly prototype: object }, name: string): void {
  const brand = Symbol.for(`dqlite-node.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value: (value: unknown) => typeof value === 'object' && value !== null && brand in value,
  });
}
