/**
 * Assertions for programming errors. They stay on in production: after a failed assertion, continuing could lose data.
 * Bad input from the network, the disk or the caller is never an assertion. It is a `DqliteError` or a `DecodeError`.
 */

export class AssertionError extends Error {
  override readonly name = 'AssertionError';
}

export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new AssertionError(message);
}

/** Like `assert`, before a step that deletes or overwrites data (design rules, "Destructive steps"). Users see the message. */
export function assertInvariant(condition: boolean, invariant: string): asserts condition {
  if (!condition)
    throw new AssertionError(`an invariant was violated (${invariant}), so the step was aborted: report this bug`);
}

/** For the default branch of an exhaustive `switch`. */
export function unreachable(value: never): never {
  throw new AssertionError(`unreachable: ${String(value)}`);
}
