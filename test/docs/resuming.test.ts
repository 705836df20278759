/** The guides' loops over live queries, notifications and changes continue after an outage, and miss nothing. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { test } from 'node:test';
import { runInThisContext } from 'node:vm';
import { sqliteTable, text } from 'drizzle-orm/sqlite-core';
import type { Client } from '../../src/client/index.ts';
import { drizzle, live } from '../../src/drivers/drizzle/index.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { until, within } from '../support/wait.ts';

const LIVE_QUERIES = 'docs/guides/live-queries.md';
const ACQUIRE_TIMEOUT_MS = 2000;

/** For each loop, a text that identifies it, and the arguments of the calls that it must make. */
const EXPECTED: Readonly<Record<string, unknown[][]>> = {
  'live(query': [[[]], [[{ title: 'missed' }]]],
  '.live({': [[[]], [[{ title: 'missed' }]]],
  'db.listen': [['first'], ['missed']],
  'console.log(kind': [1, 7].map(id => ['insert', [id], undefined, { id }]),
  'cache.delete': [[1], [7]],
  'initial: true': [['0 items'], ['1 items'], ['2 items']],
};

const task = sqliteTable('task', { title: text() });

/** Runs a loop of a guide with the variables that it assumes. */
class Loop {
  readonly code: string;
  readonly calls: unknown[][] = [];
  readonly ended: Promise<void>;

  constructor(code: string, db: Client, handle?: () => Promise<unknown>) {
    this.code = code;
    const record = (...values: unknown[]): void => void this.calls.push(values);
    // An event without changes makes the loop that keeps a copy print its size again.
    const log = (...values: unknown[]): void => {
      const isRepeatedSize = values.length === 1 && values[0] === this.calls.at(-1)?.[0];
      if (!isRepeatedSize) record(...values);
    };
    const variables = {
      ...{ db, live, saved: undefined, signal: undefined, render: record, reload: assert.fail },
      handle: handle ?? record,
      orm: { query: { user: { findMany: () => drizzle(db).select().from(task) } } },
      console: { log },
      cache: { delete: record, clear: assert.fail },
    };
    const source = `async ({ ${Object.keys(variables).join()} }) => { ${code.replaceAll(/^import .*$/gm, '')} }`;
    this.ended = (runInThisContext(source) as (variables: object) => Promise<void>)(variables);
  }
}

/** Returns a list that gets a promise for each feed and listener of the client. It resolves when that one has started. */
function observeStarts(db: Client): Promise<unknown>[] {
  const starts: Promise<unknown>[] = [];
  const [changes, listen] = [db.changes.bind(db), db.listen.bind(db)];
  db.listen = ((...values) => {
    const subscription = listen(...values);
    starts.push(subscription.ready);
    return subscription;
  }) as Client['listen'];
  db.changes = (options => {
    const feed = changes(options);
    const next = feed.next.bind(feed);
    feed.next = () => {
      feed.next = next;
      const first = next();
      starts.push(first);
      return first;
    };
    return feed;
  }) as Client['changes'];
  return starts;
}

/** Connections to the cluster, which the test can cut. */
class Network {
  readonly #sockets = new Set<net.Socket>();
  #isDown = false;

  async dial(address: string): Promise<net.Socket> {
    const socket = net.connect(Number(new URL(`tcp://${address}`).port), '127.0.0.1');
    await once(socket, 'connect');
    this.#sockets.add(socket);
    if (!this.#isDown) return socket;
    socket.destroy();
    throw new Error('the network is down');
  }

  setDown(isDown: boolean): void {
    this.#isDown = isDown;
    if (isDown) for (const socket of this.#sockets) socket.destroy();
  }
}

test("the guides' loops resume after an outage, and get what was committed meanwhile", async t => {
  const blocks = [LIVE_QUERIES, 'docs/guides/changes.md'].flatMap(guide => blocksOf(guide));
  const cluster = await TestCluster.start(t, 1);
  const writer = await cluster.client('app.db');
  await writer.exec('CREATE TABLE item (id INTEGER PRIMARY KEY); CREATE TABLE task (title TEXT)');
  const network = new Network();
  const dial = (address: string): Promise<net.Socket> => network.dial(address);
  const db = await cluster.client('app.db', { dial, acquireTimeoutMs: ACQUIRE_TIMEOUT_MS });

  // The TypeScript examples leave their loops at once, and readme.test.ts runs them.
  const examples = blocks.filter(block => block.language === 'js' && /^for await/m.test(block.text));
  const starts = observeStarts(db);
  const loops = examples.map(block => new Loop(block.text, db));
  const ended = Promise.all(loops.map(loop => loop.ended));
  const untilAll = (isSo: (loop: Loop) => boolean, what: string): Promise<unknown> =>
    Promise.race([until(() => loops.every(isSo), what), ended]);
  const expectedOf = ({ code }: Loop): unknown[][] => Object.entries(EXPECTED).find(([key]) => code.includes(key))![1];
  assert.equal(loops.length, Object.keys(EXPECTED).length);
  await within(Promise.all(starts), 'the feeds and the listener have started');
  await writer.exec('INSERT INTO item VALUES (1)');
  await writer.notify('shipped', 'first');
  await untilAll(loop => loop.calls.length === expectedOf(loop).length - 1, 'all loops are up to date');

  network.setDown(true);
  // Loops without the option show that the outage has lasted for twice the timeout.
  for (let i = 0; i < 2; i++) await assert.rejects(db.changes().next(), { code: 'NO_LEADER' });
  await writer.exec("INSERT INTO item VALUES (7); INSERT INTO task VALUES ('missed')");
  await writer.notify('shipped', 'missed');
  network.setDown(false);

  await untilAll(loop => loop.calls.length >= expectedOf(loop).length, 'all loops have caught up');
  await db.close();
  await within(ended, 'closing the client ends the loops');
  for (const loop of loops) assert.deepEqual(loop.calls, expectedOf(loop), loop.code);
});

test("the guide's listener survives an outage that begins while it handles a message", async t => {
  const cluster = await TestCluster.start(t, 1);
  const network = new Network();
  const dial = (address: string): Promise<net.Socket> => network.dial(address);
  const db = await cluster.client('app.db', { dial, acquireTimeoutMs: ACQUIRE_TIMEOUT_MS });
  let attempts = 0;
  let isHandled = false;
  const handle = async (): Promise<void> => {
    network.setDown(++attempts === 1);
    await db.sql`SELECT 1`;
    isHandled = true;
  };
  const { text } = blocksOf(LIVE_QUERIES).find(block => block.text.includes('handle(message)'))!;
  const starts = observeStarts(db);
  const loop = new Loop(text, db, handle);
  await within(Promise.all(starts), 'the listener has started');

  await (await cluster.client('app.db')).notify('shipped', 'order');
  await Promise.race([until(() => isHandled, 'the message is handled'), loop.ended]);
  assert.equal(attempts, 2);
  await db.close();
  await within(loop.ended, 'closing the client ends the loop');
});
