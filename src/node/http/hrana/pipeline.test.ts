import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { HttpExchange } from '../exchange.ts';
import { HttpFailure } from '../failure.ts';
import { servePipeline, type StreamHolder } from './pipeline.ts';
import type { HranaStream } from './requests.ts';

test('a Hrana stream that cannot be kept open is rejected before its statements run', async () => {
  let served = 0;
  const stream = { serve: () => Promise.resolve(void served++) } as unknown as HranaStream;
  const checkStreamLimit = (): never => {
    throw new HttpFailure('LIMIT', 'too many streams', 503);
  };
  const requests = [{ type: 'execute', stmt: { sql: 'INSERT INTO t VALUES (1)' } }];
  const answer = servePipeline({} as HttpExchange, stream, { requests }, {
    checkStreamLimit,
  } as unknown as StreamHolder);
  await assert.rejects(answer, HttpFailure);
  assert.equal(served, 0);
});
