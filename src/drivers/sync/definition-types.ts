/**
 * The argument types of `function` and `aggregate`. They use `any`, so that parameter types in callbacks are optional.
 */

export interface DefinitionOptions {
  readonly varargs?: boolean | undefined;
  readonly deterministic?: boolean | undefined;
  readonly directOnly?: boolean | undefined;
}

// oxlint-disable-next-line typescript/no-explicit-any
export type ProgramFunction = (...values: any[]) => unknown;

export interface ProgramAggregate {
  readonly start?: unknown;
  readonly step: ProgramFunction;
  readonly inverse?: ProgramFunction | null | undefined;
  readonly result?: ProgramFunction | null | undefined;
}
