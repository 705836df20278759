/** A write whose only RETURNING row exceeds the default `maxSpoolBytes`, on the main thread and on runners. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteWriter, MIB } from '../../../src/base/lib/bytes.ts';
import { SQLITE_NOMEM, SQLITE_TOOBIG } from '../../../src/base/lib/sqlite-codes.ts';
import type { Session } from '../../../src/core/engine/index.ts';
import { UnreadResponse } from '../../../src/core/engine/memory/unread.ts';
import { engineOptionsOf, type PartialEngineOptions } from '../../../src/node/options.ts';
import { begin } from '../../support/http/http.ts';
import { TestNode } from '../../support/cluster/node.ts';
import { EngineWorld, type EngineClient, type Outcome } from '../../support/engine/engine-world.ts';

const LARGE = 9 * MIB;
const SLOW_WRITE = `WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 20000)
  INSERT INTO log SELECT max(i) FROM s`;

/** Returns an INSERT that returns a row of each size. */
const insertReturning = (...sizes: number[]): string =>
  `INSERT INTO t VALUES ${sizes.map(size => `(${size})`).join(', ')} RETURNING zeroblob(size)`;

class Writer {
  readonly world: EngineWorld;
  readonly #client: EngineClient;

  constructor(world: EngineWorld) {
    this.world = world;
    this.#client = world.connect('x');
  }

  get isMoved(): boolean {
    const [session] = this.world.database('x').sessions as Set<Session>;
    return session!.client.longTransaction !== undefined;
  }

  async run(sql: string): Promise<void> {
    this.#client.exec(sql);
    const outcome = await this.#response();
    assert.equal(outcome.kind, 'result', outcome.kind === 'failure' ? outcome.message : sql);
  }

  query(sql: string): Promise<Outcome> {
    this.#client.query(sql);
    return this.#response();
  }

  /** Moves the open transaction to a runner, which replays its statements. */
  async move(): Promise<void> {
    this.world.clock.tickMs = 10;
    this.#client.exec(SLOW_WRITE);
    this.world.clock.tickMs = 0;
    assert.equal((await this.#response()).kind, 'result');
    assert.ok(this.isMoved);
  }

  async #response(): Promise<Outcome> {
    await this.world.until(() => this.#client.answers.length > 0);
    return this.#client.take();
  }

  async assertRowCount(count: number): Promise<void> {
    const outcome = await this.query('SELECT count(*) FROM t');
    assert.deepEqual(outcome.kind === 'rows' && outcome.rows, [[count]]);
  }
}

interface ExecutionPath {
  readonly maxFastWriteMs: number;
  readonly begin?: (writer: Writer) => Promise<void>;
}

const PATHS: Readonly<Record<string, ExecutionPath>> = {
  'on the main thread': { maxFastWriteMs: 20 },
  'on a runner': { maxFastWriteMs: 0 },
  'in a transaction': { maxFastWriteMs: 20, begin: writer => writer.run('BEGIN IMMEDIATE') },
  'in an optimistic transaction': { maxFastWriteMs: 20, begin: writer => writer.run('BEGIN CONCURRENT') },
  'in a moved transaction': {
    maxFastWriteMs: 20,
    begin: async writer => {
      await writer.run('BEGIN IMMEDIATE');
      await writer.move();
    },
  },
};

async function start({ maxFastWriteMs, begin }: ExecutionPath, given: PartialEngineOptions = {}): Promise<Writer> {
  const writer = new Writer(await EngineWorld.withWriters(engineOptionsOf({ ...given, maxFastWriteMs })));
  await writer.run('CREATE TABLE t (size); CREATE TABLE log (n); INSERT INTO log VALUES (0)');
  await begin?.(writer);
  return writer;
}

function assertLargeRow(outcome: Outcome): void {
  assert.equal(outcome.kind, 'rows', outcome.kind === 'failure' ? outcome.message : '');
  assert.deepEqual(
    outcome.rows.map(([blob]) => (blob as Uint8Array).length),
    [LARGE],
  );
}

function assertFails(outcome: Outcome, code: number, message: RegExp): void {
  assert.equal(outcome.kind, 'failure');
  assert.match(outcome.message, message);
  assert.equal(outcome.code, code);
}

const SINGLE_ROW_LIMITS: readonly (readonly [PartialEngineOptions, RegExp])[] = [
  [{ maxSpoolBytes: 8 * MIB }, /larger than 8388608 bytes \(maxSpoolBytes\).*RETURNING/],
  [{ maxRowBytes: LARGE - 1 }, /larger than 9437183 bytes \(maxRowBytes\)/],
  [{ maxUnreadBytes: LARGE - 1 }, /larger than 9437183 bytes \(maxUnreadBytes\)/],
  [{ maxMemoryBytes: 16 * (LARGE - 1) }, /larger than 9437183 bytes \(1\/16 of maxMemoryBytes\)/],
];

for (const [where, path] of Object.entries(PATHS)) {
  test(`a RETURNING row may exceed the default maxSpoolBytes only if it is the whole result, ${where}`, async () => {
    const writer = await start(path);
    assertLargeRow(await writer.query(insertReturning(LARGE)));
    for (const sizes of [
      [LARGE, 1],
      [1, LARGE],
      [LARGE, LARGE],
      [5 * MIB, 5 * MIB],
    ]) {
      const outcome = await writer.query(insertReturning(...sizes));
      assertFails(outcome, SQLITE_TOOBIG, /more than 8388608 bytes of rows \(maxSpoolBytes\).*RETURNING/);
    }
    if (path.begin !== undefined) await writer.run('COMMIT');
    await writer.assertRowCount(1);
    writer.world.close();
  });

  test(`a write is undone if its only row exceeds a limit, and the error names the limit, ${where}`, async () => {
    for (const [options, message] of SINGLE_ROW_LIMITS) {
      const writer = await start(path, options);
      assertFails(await writer.query(insertReturning(LARGE)), SQLITE_TOOBIG, message);
      await writer.assertRowCount(0);
      writer.world.close();
    }
  });

  test(`a write is undone if unread responses leave no room for its row, ${where}`, async () => {
    // The second write changes no page.
    for (const sql of [insertReturning(LARGE), `UPDATE log SET n = n WHERE n = 0 RETURNING zeroblob(${LARGE})`]) {
      const writer = await start(path, { maxUnreadBytes: 2 * LARGE });
      new UnreadResponse(writer.world.engine.unread, () => {}).set(LARGE + 1);
      const wasMoved = writer.isMoved;
      assertFails(await writer.query(sql), SQLITE_NOMEM, /maxUnreadBytes/);
      // A runner cannot undo a statement that has ended, so its whole transaction is aborted.
      if (wasMoved) await writer.run('ROLLBACK');
      await writer.assertRowCount(0);
      writer.world.close();
    }
  });
}

test('a transaction with a large RETURNING row moves to a runner and back', async () => {
  const writer = await start(PATHS['in a transaction']!);
  assertLargeRow(await writer.query(insertReturning(LARGE)));
  await writer.move();
  await writer.run('CREATE TEMP TABLE scratch (x)');
  assert.ok(!writer.isMoved);
  await writer.run('COMMIT');
  await writer.assertRowCount(1);
  writer.world.close();
});

test('a row that does not fit is rejected before it is encoded', async t => {
  const writer = await start(PATHS['on the main thread']!, { maxUnreadBytes: 2 * LARGE });
  const reserve = t.mock.method(ByteWriter.prototype, 'reserve');
  const countLargeReservations = (): number =>
    reserve.mock.calls.filter(({ arguments: [size] }) => size >= LARGE).length;
  assertFails(await writer.query(insertReturning(3 * LARGE)), SQLITE_TOOBIG, /maxUnreadBytes/);
  assertFails(await writer.query(insertReturning(MIB, LARGE)), SQLITE_TOOBIG, /maxSpoolBytes/);
  const unread = new UnreadResponse(writer.world.engine.unread, () => {});
  unread.set(LARGE + 1);
  assertFails(await writer.query(insertReturning(LARGE)), SQLITE_NOMEM, /maxUnreadBytes/);
  assert.equal(countLargeReservations(), 0);
  unread.set(0);
  assertLargeRow(await writer.query(insertReturning(LARGE)));
  assert.ok(countLargeReservations() > 0);
  writer.world.close();
});

test('over HTTP, a write is undone if its row would not fit in the response', async t => {
  const server = await TestNode.start({ engine: { maxMemoryBytes: 4096 * MIB }, http: { address: '127.0.0.1:0' } });
  t.after(() => server.close());
  const client = await server.connect('app');
  await client.exec('CREATE TABLE t (size)');
  const execute = async (sql: string): Promise<string> => {
    const body = JSON.stringify({ requests: [{ type: 'execute', stmt: { sql } }, { type: 'close' }] });
    let text = '';
    for await (const piece of await begin(server.node.httpAddress!, '/app/v3/pipeline', { body }))
      text += String(piece);
    return text;
  };
  assert.ok((await execute(insertReturning(LARGE))).includes('A'.repeat(12 * MIB)));
  assert.match(await execute(insertReturning(50 * MIB)), /larger than 62914560 bytes \(the limit over HTTP\)/);
  assert.deepEqual(await client.query('SELECT size FROM t'), [[LARGE]]);
});
