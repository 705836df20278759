/** Lists and terminates client activity on the leader. Restricted to administrators, because SQL can contain data. */

import type { ActivityMonitor, Engine } from '../../../core/engine/index.ts';
import { sendText, type HttpExchange } from '../exchange.ts';
import { Failure } from '../failure.ts';
import { stringField, type JsonFields } from '../shape.ts';

const CANCEL_REASON = 'an operator canceled it';

export function handleRunning(exchange: HttpExchange, { permissions }: Engine, activities: ActivityMonitor): void {
  permissions.check(exchange.user, '', 'admin');
  sendText(exchange, 200, JSON.stringify(activities.list()), 'application/json');
}

export function cancelRunning(
  exchange: HttpExchange,
  { permissions }: Engine,
  activities: ActivityMonitor,
  fields: JsonFields,
): void {
  permissions.check(exchange.user, '', 'admin');
  const outcome = activities.cancel(stringField(fields, 'end'), CANCEL_REASON);
  if (outcome === 'finished') throw new Failure('NOT_FOUND', 'the statement or transaction has already finished', 404);
  if (outcome === 'committing') {
    throw new Failure('COMMITTING', 'the write is already being committed, so it cannot be canceled', 409);
  }
  sendText(exchange, 200, '{"ended":true}', 'application/json');
}
