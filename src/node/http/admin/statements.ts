/** Reports and resets statement statistics. */

import { reportStatistics, type Engine } from '../../../core/engine/index.ts';
import { filterError, type StatisticsFilter } from '../../../base/lib/statement-statistics.ts';
import { parametersOf, sendText, type HttpExchange } from '../exchange.ts';
import { Failure } from '../failure.ts';

const BOOLEAN_VALUES: ReadonlyMap<string, boolean> = new Map([
  ['', true],
  ['1', true],
  ['true', true],
  ['0', false],
  ['false', false],
]);

export async function handleStatements(exchange: HttpExchange, engine: Engine, address: string): Promise<void> {
  const { database, id, sort, limit, explain } = Object.fromEntries(parametersOf(exchange));
  const filter = {
    database,
    id,
    sort,
    limit: /^\d+$/.test(limit ?? '') ? Number(limit) : limit,
    explain: BOOLEAN_VALUES.get(explain ?? '0') ?? explain,
  };
  const error = filterError(filter);
  if (error !== undefined) throw new Failure('REQUEST_INVALID', error);
  const report = await reportStatistics(engine, exchange.user, filter as StatisticsFilter, address);
  sendText(exchange, 200, JSON.stringify(report), 'application/json');
}

export async function resetStatements(exchange: HttpExchange, { permissions, statistics }: Engine): Promise<void> {
  permissions.check(exchange.user, '', 'admin');
  if (parametersOf(exchange).has('database')) {
    throw new Failure('REQUEST_INVALID', 'a reset applies to all databases: remove "database"');
  }
  statistics.reset();
  sendText(exchange, 200, '{"reset":true}', 'application/json');
}
