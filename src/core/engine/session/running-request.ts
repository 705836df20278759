/** The state of a request whose statements run on the client's dedicated connection. */

import type { StatementKind } from '../../../base/sql/statements.ts';
import type { ExecutionRequest } from '../rows/request.ts';
import type { CompiledSql } from '../text/compile.ts';
import { hasStatement } from '../text/sql-text.ts';
import type { ClientState } from './client-state.ts';
import type { EarlyResponses } from './early-responses.ts';
import type { MovedWrite } from './moved-write.ts';
import type { PendingResponse } from './response.ts';
import type { SqlPosition } from './sql-position.ts';

/** `next`: run the request's next statement. `stop`: the request has been answered, or continues later. */
export type NextAction = 'next' | 'stop';

export interface RunningRequest {
  readonly client: ClientState;
  readonly request: ExecutionRequest;
  readonly response: PendingResponse;
  readonly position: SqlPosition;
  readonly movedWrite: MovedWrite;
  /** Continues the request at its current statement. Throws SqlError. */
  readonly resume: () => void;
  /** Whether the current statement is a slow read that has waited for a commit, so that a runner can take it. */
  isSlowRead: boolean;
}

/** Returns the client's `EarlyResponses`, or undefined if this response cannot be early or has no commit to wait for. */
export function earlyResponsesFor(
  { client, request, position }: RunningRequest,
  { statement, tail }: CompiledSql,
  kind: StatementKind,
): EarlyResponses | undefined {
  const early = client.earlyResponses;
  const isAdmitted = early?.isEligible(statement, kind) === true;
  return isAdmitted && position.offset === 0 && !hasStatement(request.sql, tail) ? early : undefined;
}
