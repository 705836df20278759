/** The type of a `once` result after a round trip through JSON. */

type Json = string | number | boolean | null | undefined | void | readonly Json[] | { readonly [key: string]: Json };
/** The value type of an untyped row. It is left unchanged, because it is too broad to convert usefully. */
type AnyValue = null | number | bigint | string | boolean | Uint8Array | Date;
type Omitted = symbol | ((...args: never[]) => unknown);
type IsOmitted<T> = unknown extends T ? false : [T] extends [never] ? false : [T] extends [Omitted] ? true : false;

/** The type of `JSON.parse(JSON.stringify(value))`. */
type Parsed<T> = [AnyValue] extends [T]
  ? T
  : T extends Json
    ? T
    : T extends { toJSON(): infer Converted }
      ? Parsed<Converted>
      : T extends bigint
        ? number | string
        : T extends Omitted
          ? undefined
          : ParsedObject<T>;

type ParsedObject<T> = T extends ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | RegExp
  ? Record<string, never>
  : T extends Uint8Array
    ? Record<string, number>
    : T extends readonly unknown[]
      ? ParsedArray<T>
      : { [Key in keyof T as IsOmitted<T[Key]> extends true ? never : Key]: Parsed<T[Key]> };

/** A mapped type would expand a recursive array type infinitely, so it is used only for tuples. */
type ParsedArray<T extends readonly unknown[]> = T[number][] extends T
  ? Parsed<T[number]>[]
  : { [Index in keyof T]: Parsed<T[Index]> };

type IsUnchanged<T> = [Parsed<T>] extends [T] ? true : false;

/**
 * The result of `once` for a function that returns `T`. This is `T` unless JSON serialization changes it: a Date
 * becomes a string, `lastInsertId` becomes a number or a string, and a Map or Set becomes an empty object. Methods are
 * omitted.
 */
export type OnceResult<T> = IsUnchanged<T> extends true ? T : Parsed<T>;

/** Resolves to `string` unless `T` depends on a type parameter, in which case the compiler picks the next overload. */
export type KeyFor<T> = IsUnchanged<T> extends infer _Resolved ? string : never;
