/** The type of a `once` result after a round trip through JSON. */

type Json = string | number | boolean | null | undefined | void | readonly Json[] | { readonly [key: string]: Json };
/** The values of an untyped row. They stay as they are, because the type promises nothing in particular. */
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

/** A mapped type would expand a recursive array type without end, so it is used only for tuples. */
type ParsedArray<T extends readonly unknown[]> = T[number][] extends T
  ? Parsed<T[number]>[]
  : { [Index in keyof T]: Parsed<T[Index]> };

type IsUnchanged<T> = [Parsed<T>] extends [T] ? true : false;

/**
 * What `once` returns for a function that returns `T`. This is `T` itself unless JSON changes it: a Date becomes a string,
 * `lastInsertId` a number or a string, and a Map or Set an empty object. Methods are left out.
 */
export type OnceResult<T> = IsUnchanged<T> extends true ? T : Parsed<T>;

/** `string`, but the compiler cannot resolve it while `T` depends on a type parameter. It then takes the next overload. */
export type KeyFor<T> = IsUnchanged<T> extends infer _Resolved ? string : never;
