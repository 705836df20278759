/** The failure of a statement: SQLite's extended result code, and the message for the client. */
export class SqlError extends Error {
  override readonly name = 'SqliteError';
  readonly code: number;
  /** The byte offset of the error in the SQL text; -1 if there is none. */
  readonly offset: number;
  /** Rows that the statement changed before the error stay changed (FAIL). */
  keptRows = false;

  constructor(code: number, message: string, offset = -1) {
    super(message);
    this.code = code;
    this.offset = offset;
  }
}

/**
 * After a trap or a stack overflow inside WASM, the state of the instance is unknown. Its connections are lost. The
 * pages are not, because they are outside of it (design rules, "Broken WASM instances").
 */
export class InstanceBroken extends Error {
  override readonly name = 'InstanceBroken';

  constructor(cause: unknown) {
    super('the SQL engine failed and was restarted; the statement had no effect', { cause });
  }
}
