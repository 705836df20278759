/**
 * Finds out what a request does, without running it. One that only reads can be sent to the next leader if the connection
 * to the first one breaks, or run on a follower.
 */

import { isTransactionControl, scanSql, type StatementText } from '../../lib/sql/statements.ts';
import { list, object, type Fields } from '../shape.ts';

/** Returns whether a request without a baton changes nothing. */
export function onlyReads(request: Fields): boolean {
  return statementsIn(request).every(statement => statement.isRead || isTransactionControl(statement));
}

/**
 * Returns whether a follower can answer a request without a baton from its copy: it has only SELECTs, and its stream keeps
 * nothing. A cursor may have one statement, because its answer has begun when the next one turns out to need the leader.
 */
export function mayReadLocally(request: Fields): boolean {
  const { batch } = request;
  return (
    list(request, 'requests').every(part => PLAIN.includes(object(part, 'requests')['type'] as string)) &&
    (batch === undefined || list(object(batch, 'batch'), 'steps').length <= 1) &&
    statementsIn(request).every(({ isRead }) => isRead)
  );
}

const PLAIN: readonly string[] = ['execute', 'batch', 'close'];

/** Returns whether a request begins or ends a transaction. */
export const endsTransaction = (request: Fields): boolean =>
  statementsIn(request).some(({ kind }) => ['begin', 'commit', 'rollback'].includes(kind));

const statementsIn = (request: Fields): StatementText[] => textsIn(request).flatMap(sql => scanSql(sql).statements);

/** Returns whether a request of Hrana runs statements, and does not only describe them or close its stream. */
export const runsSql = (request: Fields): boolean =>
  request['batch'] !== undefined ||
  list(request, 'requests').some(part =>
    ['execute', 'batch', 'sequence'].includes(object(part, 'requests')['type'] as string),
  );

/**
 * Returns all SQL texts in a request of Hrana or plain JSON. Does not use recursion, because clients can nest values
 * without limit.
 */
function textsIn(request: Fields): string[] {
  const texts: string[] = [];
  const open: [string, unknown][] = [['', request]];
  for (let next = open.pop(); next !== undefined; next = open.pop()) {
    const [name, value] = next;
    if (typeof value === 'string' && (name === 'sql' || name === 'statements')) texts.push(value);
    else if (typeof value !== 'object' || value === null) continue;
    else if (Array.isArray(value)) for (const item of value) open.push([name, item]);
    else for (const field of Object.entries(value)) open.push(field);
  }
  return texts;
}
