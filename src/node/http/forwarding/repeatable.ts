/** Classifies a request without running it. A read-only request can run on a follower, or be retried on the next leader. */

import { isTransactionControl, scanSql, type StatementInfo } from '../../../base/sql/statements.ts';
import { listField, requireObject, type JsonFields } from '../shape.ts';

/** Whether a request is read-only. Valid only for a request without a Hrana baton, which starts a new stream. */
export function isReadOnlyRequest(request: JsonFields): boolean {
  return statementsIn(request).every(statement => statement.isRead || isTransactionControl(statement));
}

/** Like `isReadOnlyRequest`, for a request with a baton. Its stream may have stored a write's SQL, or have writes to commit. */
export function isReadOnlyContinuation(request: JsonFields): boolean {
  const mayCommit = statementsIn(request).some(({ kind }) => kind === 'commit' || kind === 'release');
  return !mayCommit && isReadOnlyRequest(request) && scalarsIn(request, ['sql_id']).length === 0;
}

/**
 * Returns whether a follower can serve a request that has no baton. The request must contain only SELECTs and leave no
 * stream state. A cursor is limited to one statement, because it cannot be forwarded once its response has started.
 */
export function mayReadLocally(request: JsonFields): boolean {
  const { batch } = request;
  return (
    listField(request, 'requests').every(part =>
      STATELESS_REQUEST_TYPES.includes(requireObject(part, 'requests')['type'] as string),
    ) &&
    (batch === undefined || listField(requireObject(batch, 'batch'), 'steps').length <= 1) &&
    statementsIn(request).every(({ isRead }) => isRead)
  );
}

const STATELESS_REQUEST_TYPES: readonly string[] = ['execute', 'batch', 'close'];

/** Returns whether a request begins or ends a transaction. */
export const beginsOrEndsTransaction = (request: JsonFields): boolean =>
  statementsIn(request).some(({ kind }) => ['begin', 'commit', 'rollback'].includes(kind));

const statementsIn = (request: JsonFields): StatementInfo[] =>
  scalarsIn(request, ['sql', 'statements']).flatMap(sql => (typeof sql === 'string' ? scanSql(sql).statements : []));

/** Returns whether a Hrana request runs statements, rather than only describing them or closing its stream. */
export const runsSql = (request: JsonFields): boolean =>
  request['batch'] !== undefined ||
  listField(request, 'requests').some(part =>
    ['execute', 'batch', 'sequence'].includes(requireObject(part, 'requests')['type'] as string),
  );

/** Returns the values of all fields with these names in a request. Avoids recursion, because clients can nest values without limit. */
function scalarsIn(request: JsonFields, names: readonly string[]): unknown[] {
  const found: unknown[] = [];
  const open: [string, unknown][] = [['', request]];
  for (let next = open.pop(); next !== undefined; next = open.pop()) {
    const [name, value] = next;
    if (typeof value !== 'object' && names.includes(name)) found.push(value);
    else if (typeof value !== 'object' || value === null) continue;
    else if (Array.isArray(value)) for (const item of value) open.push([name, item]);
    else for (const field of Object.entries(value)) open.push(field);
  }
  return found;
}
