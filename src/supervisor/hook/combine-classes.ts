/** Merges our `Database` class with the native one, so that `instanceof`, subclasses and prototype patches work. */

export type Class = (new (...values: never[]) => object) & { readonly prototype: object };

const implementations = new WeakMap<object, Class>();
/** The class whose constructor is running. It may call methods before its instance is in `implementations`. */
let constructingClass: Class | undefined;

export const implementationOf = (instance: unknown): Class | undefined =>
  implementations.get(instance as object) ?? constructingClass;

function* prototypeMembersOf({ prototype }: Class): Generator<[PropertyKey, PropertyDescriptor]> {
  for (let current = prototype; current !== Object.prototype; current = Object.getPrototypeOf(current) as object) {
    for (const key of Reflect.ownKeys(current)) yield [key, Reflect.getOwnPropertyDescriptor(current, key)!];
  }
}

/** Returns a class that instantiates `Ours` or `Real`, as `choose` decides. `construct` wraps the call and must run `work`. */
export function combineClasses(
  Ours: Class,
  Real: Class | undefined,
  choose: (values: unknown[]) => readonly [Class, unknown[]],
  construct: (work: () => object) => object,
): Class {
  // This is a function rather than a class, because better-sqlite3's `Database` can be called without `new`.
  function Database(...given: unknown[]): object {
    const [Chosen, values] = choose(given);
    const target = (new.target as unknown as Class | undefined) ?? Database;
    const outer = constructingClass;
    constructingClass = Chosen;
    try {
      const instance = construct(() => Reflect.construct(Chosen, values, target) as object);
      implementations.set(instance, Chosen);
      return instance;
    } finally {
      constructingClass = outer;
    }
  }
  // Inherit from the real class, because its native code checks the prototype chain of each instance.
  const { prototype: base } = Real ?? Ours;
  const prototype = Object.setPrototypeOf(Database.prototype, base) as object;
  const lookUp = (self: object, key: PropertyKey): unknown =>
    Reflect.get(implementationOf(self)?.prototype ?? base, key, self);
  for (const [key, member] of Real === undefined ? [] : prototypeMembersOf(Ours)) {
    if (Object.hasOwn(prototype, key)) continue;
    if (member.get !== undefined) {
      Object.defineProperty(prototype, key, {
        get(this: object) {
          return lookUp(this, key);
        },
        configurable: true,
      });
    } else if (typeof member.value === 'function') {
      const method = function (this: object, ...values: unknown[]): unknown {
        return Reflect.apply(lookUp(this, key) as () => unknown, this, values);
      };
      Object.defineProperty(prototype, key, { value: method, writable: true, configurable: true });
    }
  }
  return Database as unknown as Class;
}

/**
 * Returns a class whose `instanceof` accepts instances of both `Ours` and `Real`. With `RealDatabase`, its constructor
 * creates an `Ours` unless the first argument is a native database.
 */
export function unionClass(Ours: Class, Real: Class | undefined, RealDatabase?: Class): Class {
  if (Real === undefined) return Ours;
  const isInstance = (value: unknown): boolean => value instanceof Ours || value instanceof Real;
  const isOurs = (database: unknown): boolean =>
    RealDatabase !== undefined && implementationOf(database) !== RealDatabase;
  const both: Class = new Proxy(Real, {
    get: (target, key) => (key === Symbol.hasInstance ? isInstance : (Reflect.get(target, key) as unknown)),
    construct: (_target, values: unknown[], subclass): object =>
      (isOurs(values[0])
        ? Reflect.construct(Ours, values)
        : Reflect.construct(Real, values, subclass === both ? Real : subclass)) as object,
  });
  return both;
}
