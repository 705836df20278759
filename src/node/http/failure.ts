/** Errors for HTTP clients. Each has a message and a machine-readable code. */

import { sqliteCodeName, STEP_TIMEOUT_HINT, withLimitHint } from '../../base/lib/errors.ts';
import {
  SQLITE_IOERR_LEADERSHIP_LOST,
  SQLITE_IOERR_NOT_LEADER,
  SQLITE_OK,
  SQLITE_PERM,
  SQLITE_READONLY,
} from '../../base/lib/sqlite-codes.ts';
import { SqlError } from '../../core/engine/index.ts';
import { hasReason } from '../../protocol/wire/index.ts';

/** An error in one request. */
export class HttpFailure extends Error {
  readonly code: string;
  /** SQLite's extended result code, if there is one, such as SQLITE_CONSTRAINT_UNIQUE. */
  readonly extendedCode: string | undefined;
  /** The HTTP status, if the error ends the whole HTTP request. */
  readonly status: number;

  constructor(code: string, message: string, status = 400, extendedCode?: string) {
    super(message);
    this.code = code;
    this.extendedCode = extendedCode;
    this.status = status;
  }

  /** The error in the form that JSON responses use. */
  get report(): ErrorBody {
    const { message, code, extendedCode } = this;
    return extendedCode === undefined ? { message, code } : { message, code, extended_code: extendedCode };
  }
}

export interface ErrorBody {
  readonly message: string;
  readonly code: string;
  readonly extended_code?: string;
}

/** This node is not the leader. The request had no effect, so it can be sent to the leader. */
export class MisdirectedRequest extends HttpFailure {
  constructor() {
    super('NOT_LEADER', 'this node is not the leader: the request was not executed', 421);
  }
}

/** Whether a statement had no effect and must be sent to the leader. `isLocal` means that it ran as a local read. */
export const needsLeader = (error: unknown, isLocal: boolean): boolean =>
  error instanceof SqlError && (error.code === SQLITE_IOERR_NOT_LEADER || (isLocal && error.code === SQLITE_READONLY));

export const invalidRequest = (message: string): HttpFailure => new HttpFailure('REQUEST_INVALID', message);

export const clientDisconnected = (): HttpFailure => new HttpFailure('CLOSED', 'the client disconnected');

/** Returns the error for a write that may or may not have been committed. */
export const outcomeUnknownError = (reason: string): HttpFailure =>
  new HttpFailure('OUTCOME_UNKNOWN', `${reason}: the write may or may not have been committed`, 502);

/**
 * Describes a failure that clients retry, and returns undefined for any other. It avoids the original message, because some
 * clients recognize these errors by their text.
 */
export function retryableCause(failure: HttpFailure): string | undefined {
  const { code, status } = failure;
  if (code === 'SQLITE_BUSY') return 'another client was writing';
  return code === 'NOT_LEADER' || status >= 500 || hasReason(failure, 'handover') ? 'the leader changed' : undefined;
}

/**
 * Returns the error for a script that failed after one of its statements committed. A retry would repeat that statement. The
 * status stays 400, because some clients retry every 5xx response.
 */
export function partialScriptError(error: SqlError): SqlError | HttpFailure {
  const cause = retryableCause(failureOf(error));
  if (cause === undefined) return error;
  const message = `the script stopped because ${cause}, but earlier statements may have been committed: check the data before you run it again`;
  return new HttpFailure('OUTCOME_UNKNOWN', message);
}

/** The leader failed while processing a forwarded request. */
export class LeaderLost extends HttpFailure {
  constructor(address: string) {
    const { code, message, status } = outcomeUnknownError(
      `the connection to the leader ${address} was lost while the leader was processing the request`,
    );
    super(code, message, status);
  }
}

/** The member that must serve the request does not support HTTP. The request had no effect. */
export class HttpUnsupported extends HttpFailure {
  constructor(address: string) {
    // Keep the message short, because a WebSocket close reason is limited to 123 bytes.
    const message = `${address} runs C dqlite or a version without HTTP support: upgrade it, or transfer leadership to another node`;
    super('UNSUPPORTED', message, 501);
  }
}

/** Returns the error for an upload that a leader change interrupted. */
export const uploadInterruptedError = (): HttpFailure => {
  const message = 'the leader changed during the upload, and the database is still empty: upload the file again';
  return new HttpFailure('NO_LEADER', message, 503);
};

/** Converts an engine error to an HttpFailure. Rethrows unexpected errors. */
export function failureOf(error: unknown): HttpFailure {
  if (error instanceof HttpFailure) return error;
  if (!(error instanceof SqlError)) throw error;
  const { code, message, reason } = error;
  if (code === SQLITE_IOERR_LEADERSHIP_LOST) return outcomeUnknownError('the leader changed');
  if (code === SQLITE_IOERR_NOT_LEADER) return new HttpFailure('NOT_LEADER', 'this node is no longer the leader');
  if (code === SQLITE_OK) return new HttpFailure('SQL_NO_STATEMENT', 'the SQL string contains no statement');
  if (reason === 'statementTail') {
    return new HttpFailure(
      'SQL_MANY_STATEMENTS',
      'the SQL string contains more than one statement: send them separately',
    );
  }
  const text = reason === 'stepTimeout' ? `${message}: ${STEP_TIMEOUT_HINT}` : withLimitHint(message);
  const status = code === SQLITE_PERM ? 403 : undefined;
  const extended = code > 0xff ? sqliteCodeName(code) : undefined;
  return new HttpFailure(sqliteCodeName(code & 0xff) ?? 'SQLITE_ERROR', text, status, extended);
}
