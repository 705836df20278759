/** Live queries, listeners and change feeds with `resume`, in outages that last longer than `acquireTimeoutMs`. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Databases } from '../../src/client/databases/databases.ts';
import { Client, type DqliteError, type LiveOptions } from '../../src/client/index.ts';
import type { ClusterWorld } from './cluster-world.ts';
import { clientOf, feedWorld } from './feed-simulation.ts';

const ACQUIRE_TIMEOUT_MS = 3000;
const OUTAGE_MS = 10 * ACQUIRE_TIMEOUT_MS;

/** Consumes an iterator, and records the values that `valuesOf` extracts. */
class Loop<T = unknown> {
  readonly values: unknown[] = [];
  readonly source: AsyncIterableIterator<T>;
  /** `done`, or the error's code. Undefined while the loop runs. */
  end: string | undefined = undefined;

  constructor(source: AsyncIterableIterator<T>, valuesOf: (event: T) => unknown[]) {
    this.source = source;
    this.#run(valuesOf).then(
      () => (this.end = 'done'),
      ({ code, clusterChanged }: DqliteError) => (this.end = clusterChanged ? 'clusterChanged' : code),
    );
  }

  async #run(valuesOf: (event: T) => unknown[]): Promise<void> {
    for await (const event of this.source) this.values.push(...valuesOf(event));
  }
}

class Application {
  readonly db: Client;
  readonly many: Databases;
  connects = 0;

  constructor(world: ClusterWorld, acquireTimeoutMs = ACQUIRE_TIMEOUT_MS, timeoutMs = 0) {
    const { net, clock, random } = world.clientHost;
    const connect: typeof net.connect = (...values) => (this.connects++, net.connect(...values));
    const host = {
      clock,
      random,
      serversAt: () => undefined,
      net: { listen: net.listen.bind(net), flush: () => net.flush(), connect },
    };
    const settings = { servers: world.servers, acquireTimeoutMs, timeoutMs };
    this.db = Client.create({ ...settings, database: 'app' }, host);
    this.many = new Databases(settings, host);
  }

  /** Starts a live query, a listener, a change feed and a feed of database names. */
  start(options: LiveOptions): Loop[] {
    const { db } = this;
    return [
      new Loop(db.sql<{ n: number }>`SELECT count(*) AS n FROM t`.live(options), ([row]) => [row!.n]),
      new Loop(db.listen('news', options), ({ missed, message }) => [missed ? 'gap' : message]),
      new Loop(db.changes({ tables: ['t'], ...options }), ({ reset, changes }) =>
        reset ? ['reset'] : changes.map(({ key }) => key[0]),
      ),
      new Loop(this.many.changes({ match: 'app', ...options }), ({ changed }) => [...changed]),
    ];
  }

  close(): Promise<unknown> {
    return Promise.all([this.db.close(), this.many.close()]);
  }
}

async function play(work: (world: ClusterWorld, write: (id: number) => Promise<void>) => Promise<void>): Promise<void> {
  const world = feedWorld({ snapshotThreshold: 1000 });
  const live = async (): Promise<void> => {
    await world.found();
    const db = clientOf(world);
    await db.exec('CREATE TABLE t (id INTEGER PRIMARY KEY)');
    const write = (id: number): Promise<void> =>
      db.transaction(async tx => {
        await tx.exec('INSERT INTO t VALUES (?)', [id]);
        await tx.notify('news', id);
      });
    await world.answered(work(world, write), 'the test', 600_000);
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

const stopAll = (world: ClusterWorld): void => world.members.forEach(member => member.end('kill'));
const startAll = (world: ClusterWorld): Promise<unknown> => Promise.all(world.members.map(member => member.start()));
const endsOf = (loops: readonly Loop[]): unknown[] => loops.map(({ end }) => end);
const all = (end: string | undefined): unknown[] => [end, end, end, end];
/** The feed of database names may repeat a name, so tests count its events separately. */
const valuesOf = (loops: readonly Loop[]): unknown[][] => loops.slice(0, 3).map(({ values }) => values);

/** Lets simulated time pass until the condition holds. */
async function until(world: ClusterWorld, isSo: () => boolean): Promise<void> {
  for (const deadlineMs = world.scheduler.nowMs + 20_000; !isSo(); await world.sleep(10))
    assert.ok(world.scheduler.nowMs < deadlineMs, `timed out: ${String(isSo)}`);
}

test('loops with resume outlast a lost quorum, and those without it on the same client throw', () =>
  play(async (world, write) => {
    const application = new Application(world);
    const [plain, resuming] = [application.start({}), application.start({ resume: true })];
    await world.sleep(1000);
    await write(1);
    await world.sleep(1000);
    const machines = world.members.map(({ machine }) => machine);
    while (machines.length > 1) world.network.partition([machines.pop()!], [...machines]);
    await world.sleep(OUTAGE_MS);
    assert.deepEqual([endsOf(plain), endsOf(resuming)], [all('NO_LEADER'), all(undefined)]);

    const late = application.start({ resume: false });
    await world.sleep(ACQUIRE_TIMEOUT_MS - 100);
    assert.deepEqual(endsOf(late), all(undefined), 'a new loop waits for acquireTimeoutMs');
    await until(world, () => late.every(({ end }) => end === 'NO_LEADER'));

    const names = resuming[3]!.values.splice(0);
    assert.ok(names.length > 0);
    world.network.heal();
    await world.sleep(5000);
    await write(2);
    await world.sleep(5000);
    assert.deepEqual(valuesOf(resuming), [
      [0, 1, 2],
      [1, 2],
      [1, 2],
    ]);
    assert.deepEqual(resuming[3]!.values, ['app']);
  }));

test('loops with resume wait for their first leader, and so does ready', () =>
  play(async (world, write) => {
    stopAll(world);
    const application = new Application(world);
    const loops = application.start({ resume: true });
    const { ready } = application.db.listen('other', { resume: true });
    await world.sleep(OUTAGE_MS);
    assert.deepEqual(endsOf(loops), all(undefined));
    await startAll(world);
    await ready;
    await world.sleep(5000);
    await write(1);
    await world.sleep(5000);
    assert.deepEqual(valuesOf(loops), [[0, 1], [1], [1]]);
    assert.equal(loops[3]!.values[0], 'app');
  }));

for (const [acquireTimeoutMs, timeoutMs] of [
  [3000, 0],
  [10_000, 5000],
  [1, 1],
]) {
  test(`loops with resume wait for silent servers (acquireTimeoutMs ${acquireTimeoutMs}, timeoutMs ${timeoutMs})`, () =>
    play(async (world, write) => {
      const machines = world.members.map(({ machine }) => machine);
      world.network.partition(['clients'], machines);
      const loops = new Application(world, acquireTimeoutMs, timeoutMs).start({ resume: true });
      await world.sleep(OUTAGE_MS);
      assert.deepEqual([endsOf(loops), valuesOf(loops)], [all(undefined), [[], [], []]]);
      world.network.heal();
      await world.sleep(15_000);
      await write(1);
      await world.sleep(5000);
      assert.deepEqual([endsOf(loops), valuesOf(loops)], [all(undefined), [[0, 1], [1], [1]]]);
    }));
}

test('listeners with resume that join a running feed during an outage start and catch up afterwards', () =>
  play(async (world, write) => {
    const { db } = new Application(world);
    const first = db.listen('news', { resume: true });
    await first.ready;
    const after = first.position;
    await write(1);
    stopAll(world);
    const subscriptions = [db.listen('news', { resume: true, after }), db.listen('news', { resume: true })];
    const loops = [first, ...subscriptions].map(one => new Loop(one, ({ message }) => [message]));
    await world.sleep(OUTAGE_MS);
    await startAll(world);
    await subscriptions[1]!.ready;
    await write(2);
    await world.sleep(5000);
    assert.deepEqual(valuesOf(loops), [[1, 2], [1, 2], [2]]);
  }));

test('signal, return and close end loops with resume at once, at any point of an outage', () =>
  play(async world => {
    // The delays cover both an attempt and the pause after it.
    const stoppers = [0, 100, 200, 300].flatMap(delayMs =>
      ['signal', 'return', 'close'].map(how => async (isStarted: boolean): Promise<void> => {
        const application = new Application(world);
        const controller = new AbortController();
        const loops = application.start({ resume: true, signal: controller.signal });
        await world.sleep((isStarted ? 10_000 : ACQUIRE_TIMEOUT_MS) + delayMs);
        assert.deepEqual(endsOf(loops), all(undefined));
        if (how === 'signal') controller.abort();
        else if (how === 'close') void application.close();
        else for (const { source } of loops) void source.return!();
        await world.sleep(1);
        assert.deepEqual(endsOf(loops), all(how === 'signal' ? 'ABORTED' : 'done'), `${how} after ${delayMs} ms`);
        await world.sleep(2000);
        const { connects } = application;
        await world.sleep(OUTAGE_MS);
        assert.equal(application.connects, connects, `${how} leaves no retries behind`);
      }),
    );
    const started = stoppers.map(stop => stop(true));
    await world.sleep(1000);
    stopAll(world);
    await Promise.all([...started, ...stoppers.map(stop => stop(false))]);

    const aborted = new Application(world).start({ resume: true, signal: AbortSignal.abort() });
    await world.sleep(1);
    assert.deepEqual(endsOf(aborted), all('ABORTED'));
  }));

test('loops with resume limit their rate of attempts if acquireTimeoutMs is short', () =>
  play(async world => {
    stopAll(world);
    const application = new Application(world, 20);
    const loops = application.start({ resume: true });
    await world.sleep(10_000);
    assert.deepEqual(endsOf(loops), all(undefined));
    assert.ok(application.connects < 2000, `${application.connects} connections in 10 s`);
  }));

test('loops with resume throw if the cluster was replaced', () =>
  play(async world => {
    const application = new Application(world);
    const running = application.start({ resume: true });
    await world.sleep(1000);
    stopAll(world);
    const waiting = application.start({ resume: true });
    await world.sleep(OUTAGE_MS);
    assert.deepEqual(endsOf([...running, ...waiting]), [...all(undefined), ...all(undefined)]);
    const { members } = world;
    members.forEach((member, index) => member.wipe(100 + index));
    await startAll(world);
    await Client.create({ servers: world.addresses, database: 'app' }, world.clientHost).cluster.bootstrap();
    await until(world, () => [...running, ...waiting].every(({ end }) => end !== undefined));
    assert.deepEqual([endsOf(running), endsOf(waiting)], [all('clusterChanged'), all('clusterChanged')]);
  }));

test('resume must be a boolean', () =>
  play(async world => {
    const db = clientOf(world);
    const many = new Databases({ servers: world.servers }, world.clientHost);
    for (const resume of ['true', 1, null] as never[]) {
      const calls = [
        () => db.sql`SELECT 1`.live({ resume }),
        () => db.listen('news', { resume }),
        () => db.changes({ resume }),
        () => many.changes({ match: '*', resume }),
      ];
      for (const call of calls) assert.throws(call, { code: 'USAGE', message: /"resume" must be true or false/ });
    }
  }));
