/** JSON for values with bigints. */

/** Encodes bigints as strings, because most JSON readers would round them. */
export function toJson(value: unknown, indent?: number): string {
  return JSON.stringify(value, (_key, part: unknown) => (typeof part === 'bigint' ? String(part) : part), indent);
}

/** A non-enumerable `toJSON` method that converts an object's bigint properties to strings. */
const BIGINTS_AS_STRINGS: PropertyDescriptor = {
  value(this: object): object {
    const entries = Object.entries(this).map(([key, value]: [string, unknown]) => {
      return [key, typeof value === 'bigint' ? String(value) : value];
    });
    return Object.fromEntries(entries) as object;
  },
};

/** Makes the object's bigints serialize as JSON strings, because server ids have up to 64 bits. Returns the object. */
export function withBigintToJson<T extends object>(value: T): T {
  return Object.defineProperty(value, 'toJSON', BIGINTS_AS_STRINGS);
}
