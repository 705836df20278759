/** The failure of a statement: SQLite's extended result code, and the message for the client. */
export class SqlError extends Error {
  override readonly name = 'SqliteError';
  readonly code: number;
  /** The byte offset of the error in the SQL text; -1 if there is none. */
  readonly offset: number;
  /** Whether rows that the statement changed before the error were kept, as with ON CONFLICT FAIL. */
  keptRows = false;

  constructor(code: number, message: string, offset = -1) {
    super(message);
    this.code = code;
    this.offset = offset;
  }
}

/** Runs `work`, and returns its result or the SqlError that it throws. Any other error is rethrown. */
export function catchSqlError<T>(work: () => T): T | SqlError {
  try {
    return work();
  } catch (error) {
    if (!(error instanceof SqlError)) throw error;
    return error;
  }
}

/**
 * Thrown after a trap or stack overflow in WASM, which leaves the instance in an unknown state. Its connections are lost, but the
 * pages survive, because they are stored outside the instance (design rules, "Broken WASM instances").
 */
export class SqliteCrashError extends Error {
  override readonly name = 'SqliteCrashError';

  constructor(cause: unknown) {
    super('the SQL engine failed and was restarted; the statement had no effect', { cause });
  }
}
