import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { WebSocket } from 'ws';
import {
  noDatabaseError,
  UnreadResponses,
  type ResponseSink,
  type Engine,
  type Session,
} from '../../../core/engine/index.ts';
import { defaultEngineOptions } from '../../../core/engine/options.ts';
import { nodejsHost, silentLogger } from '../../../base/host/index.ts';
import { HttpMemoryBudget } from '../body.ts';
import { HranaSocket } from './socket.ts';

const MIB = 1024 * 1024;

test('batches queued behind the first cursor count as pending requests until they finish', async () => {
  const { clock } = nodejsHost();
  const running: ResponseSink[] = [];
  let isGone = false;
  const session = {
    counters: {},
    sqlSourceOf: (sql: Uint8Array) => ({ sql }),
    execute: (_request: unknown, answer: ResponseSink) =>
      isGone ? answer.failed(noDatabaseError()) : running.push(answer),
    disconnected: () => {
      isGone = true;
      for (const answer of running) answer.failed(noDatabaseError());
    },
    terminate: () => {},
  };
  const unread = new UnreadResponses(MIB, clock, silentLogger);
  const engine = { unread, refusal: () => undefined, options: defaultEngineOptions };
  const openSession = () => session as unknown as Session;
  const memory = new HttpMemoryBudget(clock);
  const turn = (): Promise<void> => new Promise(resolve => clock.defer(resolve));
  const open = (): { ask: (request: object, size: number) => Promise<void>; codes: number[]; closed: () => void } => {
    const codes: number[] = [];
    let closed = (): void => {};
    const socket = {
      isPaused: false,
      on: (event: string, listener: () => void) => event === 'close' && (closed = listener),
      send: (_data: unknown, _options: unknown, sent: () => void) => sent(),
      close: (code: number) => codes.push(code),
    };
    const host = {
      engine,
      clock,
      openSession,
      memory,
      database: 'app',
      user: 'everybody',
      version: 3,
      logInternalError: () => {},
    };
    const client = new HranaSocket(socket as unknown as WebSocket, host);
    const ask = (request: object, size: number): Promise<void> => {
      client.onMessage({ request_id: 1, request }, size);
      return turn();
    };
    return { ask, codes, closed: () => closed() };
  };
  const batch = { steps: [{ stmt: { sql: 'SELECT 1' } }] };
  const [first, second] = [open(), open()];
  await first.ask({ type: 'open_stream', stream_id: 1 }, 100);
  for (let id = 1; id <= 5; id++)
    await first.ask({ type: 'open_cursor', stream_id: 1, cursor_id: id, batch }, 60 * MIB);
  assert.deepEqual(first.codes, [1013], 'the fifth is too much');
  first.closed();
  await turn();
  await second.ask({ type: 'store_sql' }, 60 * MIB);
  assert.deepEqual(second.codes, [], 'the memory is free again');
  second.closed();
});

test('pending requests are limited per WebSocket and in total', () => {
  const { clock } = nodejsHost();
  const engine = { unread: new UnreadResponses(MIB, clock, silentLogger) } as Engine;
  const memory = new HttpMemoryBudget(clock);
  const open = (): { received: () => void; events: unknown[]; closed: () => void } => {
    const events: unknown[] = [];
    let closed = (): void => {};
    const socket = {
      isPaused: false,
      on: (event: string, listener: () => void) => event === 'close' && (closed = listener),
      send: () => {}, // the client reads no answer, so no request ends
      pause: () => events.push('pause'),
      close: (code: number) => events.push(code),
    };
    const client = new HranaSocket(socket as unknown as WebSocket, {
      engine,
      openSession: () => assert.fail('no SQL is sent'),
      clock,
      memory,
      version: 3,
      database: 'app',
      user: 'everybody',
      logInternalError: () => {},
    });
    const message = { request_id: 1, request: { type: 'store_sql' } };
    return { received: () => client.onMessage(message, 60 * MIB), events, closed: () => closed() };
  };
  const clients = [open(), open(), open()];
  for (const { received } of [...clients, ...clients]) received();
  for (const { closed } of clients) closed();
  assert.deepEqual(
    clients.map(({ events }) => events),
    [['pause'], [1013], [1013]],
  );
});
