import { SQLITE_INTERRUPT } from '../../base/lib/sqlite-codes.ts';
import { FAILURES } from '../../protocol/wire/failure-messages.ts';

/** Identifies the errors that the node handles specially (design rules, "Error reasons"). */
type SqlErrorReason = 'stepTimeout' | 'rowTooLarge' | 'statementTail';

/** The failure of a statement: SQLite's extended result code, and the message for the client. */
export class SqlError extends Error {
  override readonly name = 'SqliteError';
  readonly code: number;
  /** The byte offset of the error in the SQL text; -1 if there is none. */
  readonly offset: number;
  /** Whether rows that the statement changed before the error were kept, as with ON CONFLICT FAIL. */
  keptRows = false;
  /** Private, because applications print and compare an SqlError as the `cause` of another error. */
  readonly #reason: SqlErrorReason | undefined;

  constructor(code: number, message: string, offset = -1, reason?: SqlErrorReason) {
    super(message);
    this.code = code;
    this.offset = offset;
    this.#reason = reason;
  }

  get reason(): SqlErrorReason | undefined {
    return this.#reason;
  }
}

/** The `failureCause` that a callback records when it stops a statement at the time limit. */
export const TIMED_OUT: unique symbol = Symbol('timed out');

export const stepTimeoutError = (code: number = SQLITE_INTERRUPT, offset = -1): SqlError =>
  new SqlError(code, FAILURES.stepTimeout.text, offset, 'stepTimeout');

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
