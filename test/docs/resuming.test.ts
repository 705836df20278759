/** The guides' loops over live queries, notifications and changes continue after an outage, and miss nothing. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { runInThisContext } from 'node:vm';
import { sqliteTable, text } from 'drizzle-orm/sqlite-core';
import type { Client } from '../../src/client/index.ts';
import { drizzle, live } from '../../src/drivers/drizzle/index.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until, within } from '../support/wait.ts';

const LIVE_QUERIES = 'docs/guides/live-queries.md';
const ACQUIRE_TIMEOUT_MS = 2000;

type Source = AsyncIterable<unknown> & { readonly position?: string };
type Resuming = (start: (after?: string) => Source, after?: string) => AsyncIterable<unknown>;

/** The exports of the guide's resuming.js. */
interface Helpers {
  readonly resuming: Resuming;
  readonly retrying: (work: () => unknown) => Promise<unknown>;
}

async function importHelpers(t: TestContext): Promise<Helpers> {
  const module = path.join(temporaryDirectory(t), 'resuming.mjs');
  writeFileSync(module, blocksOf(LIVE_QUERIES).find(block => block.text.startsWith('// resuming.js\n'))!.text);
  return (await import(pathToFileURL(module).href)) as Helpers;
}

/** For each loop, a text that identifies it, and the arguments of the calls that it must make. */
const EXPECTED: Readonly<Record<string, unknown[][]>> = {
  'live(query': [[[]], [[{ title: 'missed' }]]],
  '.live()': [[[]], [[{ title: 'missed' }]]],
  'db.listen': [['missed']],
  'console.log(kind': [['insert', [7], undefined, { id: 7 }]],
  'cache.delete': [[7]],
  'initial: true': [['0 items'], ['1 items']],
};

const task = sqliteTable('task', { title: text() });

/** Runs a loop of a guide with the variables that it assumes. */
class Loop {
  readonly code: string;
  readonly calls: unknown[][] = [];
  readonly sources: Source[] = [];
  readonly ended: Promise<void>;
  #hasEvent = false;

  constructor(code: string, db: Client, { resuming, retrying }: Helpers, handle?: () => Promise<unknown>) {
    this.code = code;
    const record = (...values: unknown[]): void => void this.calls.push(values);
    // An event without changes makes the loop that keeps a copy print its size again.
    const log = (...values: unknown[]): void => {
      const isRepeatedSize = values.length === 1 && values[0] === this.calls.at(-1)?.[0];
      if (!isRepeatedSize) record(...values);
    };
    const variables = {
      ...{ db, live, saved: undefined, signal: undefined, render: record, reload: assert.fail, retrying },
      handle: handle ?? record,
      orm: { query: { user: { findMany: () => drizzle(db).select().from(task) } } },
      console: { log },
      cache: { delete: record, clear: assert.fail },
      resuming: (...values: Parameters<Resuming>) => this.#observe(resuming, ...values),
    };
    const source = `async ({ ${Object.keys(variables).join()} }) => { ${code.replaceAll(/^import .*$/gm, '')} }`;
    this.ended = (runInThisContext(source) as (variables: object) => Promise<void>)(variables);
  }

  get hasStarted(): boolean {
    return this.#hasEvent || this.sources[0]?.position !== undefined;
  }

  async *#observe(resuming: Resuming, ...[start, after]: Parameters<Resuming>): AsyncIterable<unknown> {
    const startObserved = (position?: string): Source => this.sources[this.sources.push(start(position)) - 1]!;
    for await (const event of resuming(startObserved, after)) {
      this.#hasEvent = true;
      yield event;
    }
  }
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
  const helpers = await importHelpers(t);
  const cluster = await TestCluster.start(t, 1);
  const writer = await cluster.client('app.db');
  await writer.exec('CREATE TABLE item (id INTEGER PRIMARY KEY); CREATE TABLE task (title TEXT)');
  const network = new Network();
  const dial = (address: string): Promise<net.Socket> => network.dial(address);
  const db = await cluster.client('app.db', { dial, acquireTimeoutMs: ACQUIRE_TIMEOUT_MS });

  // The TypeScript examples leave their loops at once, and readme.test.ts runs them.
  const examples = blocks.filter(block => block.language === 'js' && /^for await/m.test(block.text));
  const loops = examples.map(block => new Loop(block.text, db, helpers));
  const ended = Promise.all(loops.map(loop => loop.ended));
  const untilAll = (isSo: (loop: Loop) => boolean, what: string): Promise<unknown> =>
    Promise.race([until(() => loops.every(isSo), what), ended]);
  const expectedOf = ({ code }: Loop): unknown[][] => Object.entries(EXPECTED).find(([key]) => code.includes(key))![1];
  assert.equal(loops.length, Object.keys(EXPECTED).length);
  await untilAll(({ hasStarted }) => hasStarted, 'all loops have started');

  network.setDown(true);
  await untilAll(({ sources }) => sources.length > 2, 'all loops have failed twice');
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
  const { text } = blocksOf(LIVE_QUERIES).find(block => block.text.includes('resuming(after => db.listen'))!;
  const loop = new Loop(text, db, await importHelpers(t), handle);
  await until(() => loop.hasStarted, 'the listener has started');

  await (await cluster.client('app.db')).notify('shipped', 'order');
  await Promise.race([until(() => isHandled, 'the message is handled'), loop.ended]);
  assert.equal(attempts, 2);
  await db.close();
  await within(loop.ended, 'closing the client ends the loop');
});
