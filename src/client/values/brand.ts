/**
 * Makes `instanceof` recognize the instances of another copy of this package. Next.js bundles one copy for pages and
 * one for route handlers, and both use a client that the application keeps in a global variable.
 */
export function shareAcrossCopies(type: { readonly prototype: object }, name: string): void {
  const brand = Symbol.for(`dqlite-node.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value: (value: unknown) => typeof value === 'object' && value !== null && brand in value,
  });
}
