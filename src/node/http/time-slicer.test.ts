import assert from 'node:assert/strict';
import { test } from 'node:test';
import { UnreadResponses, type Engine, type Session } from '../../core/engine/index.ts';
import { nodejsHost, silentLogger } from '../../base/host/index.ts';
import type { Clock } from '../../base/host/types.ts';
import { ByteWriter } from '../../base/lib/bytes.ts';
import { HttpMemoryBudget } from './body.ts';
import type { HttpExchange } from './exchange.ts';
import { servePipeline } from './hrana/pipeline.ts';
import { HranaStream } from './hrana/requests.ts';
import { JsonSqlRunner } from './plain/requests.ts';
import { TimeSlicer } from './time-slicer.ts';

const COUNT = 100;

test('yields to the event loop between statements or requests after 10 ms', async () => {
  let nowMs = 0;
  let turns = 0;
  const clock = {
    monotonicMs: () => (nowMs += 10),
    defer: (callback: () => void) => {
      turns++;
      callback();
    },
  } as Clock;
  const unread = new UnreadResponses(1e6, nodejsHost().clock, silentLogger);
  const stream = new HranaStream({
    ...{ engine: {} as Engine, clock, memory: new HttpMemoryBudget(clock) },
    ...{ database: 'app', user: 'everybody', version: 3 },
    openSession: () => assert.fail('no statement runs'),
  });

  // None of these steps runs, because a condition without alternatives never holds.
  const steps = Array.from({ length: COUNT }, () => ({ stmt: {}, condition: { type: 'or', conds: [] } }));
  await stream.serve({ type: 'batch', batch: { steps } }, { writer: new ByteWriter(), flush: () => {} });
  assert.equal(turns, COUNT);

  const response = { once: () => {}, writeHead: () => response, end: () => {} };
  const exchange = { response, readToken: () => undefined } as unknown as HttpExchange;
  const keeper = {
    slicer: new TimeSlicer(clock),
    unread,
    checkStreamLimit: () => {},
    issueBaton: () => '',
    baseUrl: undefined,
  };
  await servePipeline(exchange, stream, { requests: Array(COUNT).fill({ type: 'get_autocommit' }) }, keeper);
  assert.equal(turns, 2 * COUNT);

  const counters = { totalChanges: 0, changes: 0, lastInsertId: 0n };
  const execute: Session['execute'] = (_request, answer) => answer.result(0n, 0);
  const session = { counters, inTransaction: true, sqlSourceOf: () => ({}), execute } as unknown as Session;
  const statements = Array(COUNT).fill('SELECT 1');
  await new JsonSqlRunner(session, clock, '').batch({ statements }, { writer: new ByteWriter(), flush: () => {} });
  assert.equal(turns, 3 * COUNT);
});
