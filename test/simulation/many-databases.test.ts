/**
 * Clients of many databases in a simulated cluster. Subscribers copy one value from each database that is reported, while
 * leaders are killed and nodes are cut off. After each fault, every copy must match. `SEED` and `SEEDS` select other runs.
 *
 * `npm run bench -- --only tenants` measures memory, sockets and time.
 */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Databases, DqliteError, type DatabaseChanges } from '../../src/client/index.ts';
import { randomStreamFor } from '../../src/base/simulation/index.ts';
import { seeds } from '../support/seeds.ts';
import type { ClusterWorld } from './cluster-world.ts';
import { cutOff, feedWorld, fillSegment, killLeader } from './feed-simulation.ts';
import { Paging } from './paging.ts';
import { repetitions } from '../support/gate.ts';

/** Each database changes rarely, so that a later write does not hide a missed one. */
const TENANTS = 40;
const FAULTS = 4;
const MATCH = { match: 'tenant-*' };
const DELETE = 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT';
const TRANSIENT = ['NO_LEADER', 'NOT_LEADER', 'LEADERSHIP_LOST', 'CONNECTION', 'TIMEOUT'];

const clientOf = (world: ClusterWorld, servers = world.servers): Databases =>
  new Databases({ servers, create: false, maxTotalConnections: 3 }, world.clientHost);

function ignoreTransient(error: unknown): void {
  // A new leader rejects deletions until all members have responded.
  if (!(error instanceof DqliteError && (TRANSIENT.includes(error.code) || /cannot shrink/.test(error.message))))
    throw error;
}

/** Resolves with undefined if the database does not exist. */
async function valueOf(tenants: Databases, name: string): Promise<unknown> {
  for (;;) {
    try {
      return (await tenants.get(name).query('PRAGMA user_version'))[0]!['user_version'];
    } catch (error) {
      if (error instanceof DqliteError && error.sqliteName === 'SQLITE_CANTOPEN') return undefined;
      ignoreTransient(error);
    }
  }
}

class Subscriber {
  readonly copy = new Map<string, unknown>();
  events = 0;
  #position: string | undefined = undefined;

  /** After each event, `pause` resolves with whether to start a new iterator at the saved position. */
  async run(tenants: Databases, pause: () => Promise<boolean>): Promise<void> {
    for (;;) {
      try {
        for await (const event of tenants.changes({ ...MATCH, after: this.#position })) {
          await this.#apply(tenants, event);
          if (await pause()) break;
        }
      } catch (error) {
        if (error instanceof DqliteError && error.code === 'CLOSED') return;
        ignoreTransient(error);
      }
    }
  }

  async #apply(tenants: Databases, { changed, deleted, reset, position }: DatabaseChanges): Promise<void> {
    if (reset) this.copy.clear();
    else this.events++;
    for (const name of deleted) this.copy.delete(name);
    await Promise.all(changed.map(async name => this.copy.set(name, await valueOf(tenants, name))));
    this.#position = position;
  }
}

async function simulate(seed: number): Promise<void> {
  const random = randomStreamFor(seed, 'databases');
  const world = feedWorld({ seed, ...Paging.of({ seed, paged: seed % 2 === 1 })?.options, snapshotThreshold: 20 });
  const writer = clientOf(world);
  let version = 0;
  const write = async (): Promise<void> => {
    const db = writer.get(`${random.chance(0.9) ? 'tenant' : 'other'}-${random.below(TENANTS)}`, { create: true });
    await db.exec(random.chance(0.15) ? DELETE : `PRAGMA user_version = ${++version}`).catch(ignoreTransient);
    await world.sleep(random.below(500));
  };
  const live = async (): Promise<void> => {
    await world.found();
    const pauses = [
      async (): Promise<boolean> => false,
      async (): Promise<boolean> => random.chance(0.3),
      async (): Promise<boolean> => (await world.sleep(random.below(1000)), random.chance(0.3)),
    ];
    const clients = pauses.map(() => clientOf(world));
    const subscribers = pauses.map((pause, i) => {
      const subscriber = new Subscriber();
      subscriber.run(clients[i]!, pause).catch((error: unknown) => world.violated(error as Error));
      return subscriber;
    });
    for (let fault = 0; fault < FAULTS; fault++) {
      let isOver = false;
      const writing = [1, 2].map(async () => {
        do await write();
        while (!isOver);
      });
      await world.sleep(1000);
      if (random.chance(0.5)) await killLeader(world, random.pick(['kill', 'crash']), random.below(1500));
      else await cutOff(world, random.below(3), random.pick([500, 5000]), random.chance(0.2));
      await world.sleep(1000);
      isOver = true;
      await Promise.all(writing);
      await world.sleep(30_000);
      const expected = await writer.each(MATCH, (_, name) => valueOf(writer, name));
      for (const { copy } of subscribers) assert.deepEqual(copy, expected, `after fault ${fault}`);
    }
    for (const { events } of subscribers) assert.ok(events > FAULTS, `${events} events without a reset`);
    await Promise.all([writer, ...clients].map(client => client.close()));
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

for (const seed of seeds(repetitions(2, { gate: 1 })))
  test(`subscribers miss no changed database across faults (SEED=${seed})`, () => simulate(seed));

type Next = () => Promise<Omit<DatabaseChanges, 'position'>>;

function nextOf(events: AsyncIterator<DatabaseChanges>): Next {
  return async () => {
    const { changed, deleted, reset } = (await events.next()).value as DatabaseChanges;
    return { changed, deleted, reset };
  };
}

async function play(work: (world: ClusterWorld, tenants: Databases) => Promise<void>): Promise<void> {
  const world = feedWorld({ divideBytes: 100_000 });
  const live = async (): Promise<void> => {
    await world.found();
    const tenants = clientOf(world);
    for (const name of ['tenant-1', 'tenant-2']) await tenants.get(name, { create: true }).exec('CREATE TABLE t (n)');
    await world.answered(work(world, tenants), 'the test', 300_000);
  };
  await world.scheduler.run(Promise.race([live(), world.violation]));
}

test('a subscriber continues on another node without a reset', () =>
  play(async (world, tenants) => {
    const second = world.members[1]!;
    const subscriber = clientOf(world, [second.address]);
    const next = nextOf(subscriber.changes(MATCH));
    await next();
    await subscriber.list();
    second.end('kill');
    await tenants.get('tenant-2').exec(DELETE);
    await tenants.get('tenant-3', { create: true }).exec('CREATE TABLE t (n)');
    await world.sleep(1000);
    assert.deepEqual(await next(), { changed: ['tenant-3'], deleted: ['tenant-2'], reset: false });
  }));

test('a subscriber receives the full database list if its node installs a snapshot or its position is from another log', () =>
  play(async (world, tenants) => {
    const [first, second, third] = world.members;
    const next = nextOf((await second!.node!.connectMany()).changes(MATCH));
    await next();
    world.network.partition([second!.machine], [first!.machine, third!.machine]);
    await tenants.get('tenant-2').exec(DELETE);
    await fillSegment(world);
    world.network.heal();
    const whole = { changed: ['tenant-1'], deleted: [], reset: true };
    assert.deepEqual(await next(), whole);
    const token = await tenants.get('tenant-1').token();
    for (const after of [token.replace('_', '000_'), `${token}999`, token.replace(/^\w*/, 'f'.repeat(32))])
      assert.deepEqual(await nextOf(tenants.changes({ ...MATCH, after }))(), whole, after);
  }));

test('a subscriber is notified of a transaction that spans several log entries when it commits', () =>
  play(async (world, tenants) => {
    const nexts = await Promise.all(
      world.members.map(async ({ node }) => nextOf((await node!.connectMany()).changes(MATCH))),
    );
    for (const next of nexts) await next();
    await tenants.get('tenant-3', { create: true }).exec('CREATE TABLE t AS SELECT zeroblob(500000)');
    for (const next of nexts) assert.deepEqual(await next(), { changed: ['tenant-3'], deleted: [], reset: false });
  }));

test('a deposed leader does not report that a database is missing', () =>
  play(async (world, tenants) => {
    const leader = world.leader()!;
    const others = world.members.filter(member => member !== leader);
    await tenants.get('tenant-1').reserve();
    world.network.partition(
      [leader.machine],
      others.map(({ machine }) => machine),
    );
    const asked = tenants
      .get('tenant-3')
      .query('SELECT 1 AS one')
      .then(
        () => 'found',
        (error: unknown) => (error as DqliteError).sqliteName,
      );
    let isAnswered = false;
    void asked.then(() => (isAnswered = true));
    await world.sleep(20);
    assert.equal(isAnswered, false, 'without a quorum, the leader cannot know');
    assert.equal(await asked, 'SQLITE_CANTOPEN');
  }));
