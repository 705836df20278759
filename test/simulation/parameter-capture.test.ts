/**
 * Every way to pass a value to the client stores the value at the call. Each way is crossed with random values, which
 * change after the call, while it waits for a connection, and before it is resent.
 */

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { test } from 'node:test';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { Fragment, sql, type Client, type Transaction } from '../../src/client/index.ts';
import { Arguments } from '../support/client/mutable-values.ts';
import { repetitions } from '../support/gate.ts';
import { seeds } from '../support/seeds.ts';
import { LockWorld, PROMPT_MS } from './lock-world.ts';

const INSERT = 'INSERT INTO pair VALUES (?, ?)';
const NAMED = 'INSERT INTO pair VALUES (:a, :b)';
const RETRY_CHANNEL = 'dqlite-node:client:retry';

/** Makes the call, and returns a function that awaits it. Lazy queries and fragments are sent only by that function. */
type Way = (db: Client | Transaction, values: Arguments) => () => PromiseLike<unknown>;

const awaiting = (call: PromiseLike<unknown>) => () => call;
const sending = (db: Client | Transaction, fragment: Fragment) => () => db.sql`${fragment}`;

const WAYS: Record<string, Way> = {
  exec: (db, { array }) => awaiting(db.exec(INSERT, array)),
  'exec with names': (db, { named }) => awaiting(db.exec(NAMED, named)),
  'exec with numbers': (db, { array }) => awaiting(db.exec('INSERT INTO pair (b, a) VALUES ($2, $1)', array)),
  query: (db, { array }) => awaiting(db.query(`${INSERT} RETURNING 1`, array)),
  'query with names': (db, { named }) => awaiting(db.query(NAMED, named)),
  'query with options'(db, { array }) {
    const query = db.query(INSERT, array);
    return () => query.with({ timeoutMs: 60_000 }).run();
  },
  iteration(db, { array }) {
    const query = db.query(`${INSERT} RETURNING 1`, array);
    return () => query[Symbol.asyncIterator]().next();
  },
  template: (db, { named: { a, b } }) => awaiting(db.sql`INSERT INTO pair VALUES (${a}, ${b})`),
  'embedded query': (db, { array }) => sending(db, db.query(INSERT, array)),
  fragment: (db, { named: { a, b } }) => sending(db, sql`INSERT INTO pair VALUES (${a}, ${b})`),
  'Fragment constructor': (db, { array }) => sending(db, new Fragment(INSERT, array)),
  list: (db, { array }) => sending(db, sql`INSERT INTO pair VALUES (${sql.list(array)})`),
  'list of rows'(db, { array }) {
    const rows = sql.list([array]);
    return () => db.sql`INSERT INTO pair VALUES ${rows}`;
  },
  join(db, { array }) {
    const values = sql.join(array.map(value => sql`${value}`));
    return () => db.sql`INSERT INTO pair VALUES (${values})`;
  },
  'prepared run': (db, { array }) => awaiting(db.prepare(INSERT).run(array)),
  'prepared query': (db, { named }) => awaiting(db.prepare(NAMED).query(named)),
  batch: (db, { array }) => awaiting(db.batch([{ sql: INSERT, parameters: array }])),
  'batch with names': (db, { named }) => awaiting(db.batch([{ sql: NAMED, parameters: named }])),
  'batch of fragments'(db, { named: { a, b } }) {
    const statements = [sql`INSERT INTO pair VALUES (${a}, ${b})`];
    const call = db.batch(statements);
    statements.pop();
    return awaiting(call);
  },
};

let keyCount = 0;
type Work = (db: Client | Transaction) => Promise<unknown>;
/** Runs `work`, which must be able to send its statement while another client holds the lock. */
const PLACES: Record<string, (db: Client, work: Work) => Promise<unknown>> = {
  client: (db, work) => work(db),
  'lazy transaction': (db, work) => db.transaction(work, { mode: 'lazy' }),
};
/** These take the lock before `work` runs, so its statement is never resent. */
const LOCKED_PLACES: typeof PLACES = {
  transaction: (db, work) => db.transaction(work),
  'optimistic transaction': (db, work) => db.transaction(work, { retries: 1 }),
  savepoint: (db, work) => db.transaction(tx => tx.transaction(work)),
  once: (db, work) => db.once(`key ${++keyCount}`, tx => work(tx).then(() => {})),
  async 'reserved connection'(db, work) {
    await using connection = await db.reserve();
    await work(connection);
  },
};

interface Stage {
  readonly world: LockWorld;
  readonly operator: Client;
  readonly db: Client;
  readonly executor: Client | Transaction;
}

/** Calls `call`, and then `change` at a certain time. */
type Timing = (stage: Stage, call: () => () => PromiseLike<unknown>, change: () => void) => Promise<unknown>;

const TIMINGS: Record<string, Timing> = {
  async 'directly after the call'(_, call, change) {
    const finish = call();
    change();
    await finish();
  },
  async 'while the call waits for a connection'({ world, db, executor }, call, change) {
    const release = executor === db ? await db.reserve() : undefined;
    const earlier = executor === db ? undefined : executor.exec('DELETE FROM t');
    const finished = Promise.all([earlier, call()()]);
    await world.sleep(release === undefined ? 0.1 : PROMPT_MS);
    change();
    await release?.release();
    await finished;
  },
  async 'before the statement is resent'({ world, operator }, call, change) {
    await using holder = await operator.reserve();
    await holder.exec('BEGIN IMMEDIATE');
    let onRetry!: () => void;
    const retried = new Promise<void>(resolve => subscribe(RETRY_CHANNEL, (onRetry = () => resolve())));
    const finished = Promise.resolve(call()());
    await world.answered(retried, 'the first attempt fails');
    unsubscribe(RETRY_CHANNEL, onRetry);
    change();
    await holder.exec('ROLLBACK');
    await finished;
  },
};

const quoteDate = (date: Date): string => `'${date.toISOString().slice(0, 19).replace('T', ' ')}'`;
const OPTIONS = { maxConnections: 1, lockTimeoutMs: 10 };

for (const [when, timing] of Object.entries(TIMINGS)) {
  const places = Object.entries(when.includes('resent') ? PLACES : { ...PLACES, ...LOCKED_PLACES });

  test(`parameters that change ${when} are stored as they were passed`, () =>
    LockWorld.run(async (world, operator) => {
      await using db = await world.client(OPTIONS);
      await db.exec('CREATE TABLE pair (a, b)');
      const wrong = new Set<string>();
      for (const seed of seeds(repetitions(10, { gate: 3 }))) {
        const random = randomStreamFor(seed, when);
        for (const [where, place] of places) {
          for (const [how, way] of Object.entries(WAYS)) {
            const values = new Arguments(random, quoteDate);
            const work: Work = executor =>
              timing(
                { world, operator, db, executor },
                () => way(executor, values),
                () => values.change(),
              );
            await place(db, work);
            const rows = await db.query('DELETE FROM pair RETURNING quote(a), quote(b)', [], { rows: 'array' });
            if (JSON.stringify(rows) !== JSON.stringify([values.quoted])) wrong.add(`${how} (${where}, seed ${seed})`);
          }
        }
      }
      assert.deepEqual([...wrong], []);
    }));

  test(`a notification that changes ${when} is delivered as it was passed`, () =>
    LockWorld.run(async (world, operator) => {
      await using db = await world.client(OPTIONS);
      const subscription = operator.listen('news');
      await subscription.ready;
      const messages = subscription[Symbol.asyncIterator]();
      for (const [where, place] of places) {
        const message = { where, at: new Date(0), list: [1] };
        const expected: unknown = JSON.parse(JSON.stringify(message));
        const change = (): void => void (message.at.setTime(1), message.list.push(2));
        await place(db, executor =>
          timing({ world, operator, db, executor }, () => awaiting(executor.notify('news', message)), change),
        );
        assert.deepEqual((await messages.next()).value?.message, expected);
      }
    }));
}

test('a live query keeps its parameters', () =>
  LockWorld.run(async (_, db) => {
    const bytes = Uint8Array.of(1);
    const live = db.sql`SELECT hex(${bytes}) AS hex`.live();
    bytes.fill(2);
    assert.deepEqual((await live.next()).value, [{ hex: '01' }]);
    await live.return();
  }));
