/**
 * Instances add events, each with a notification, and follow them with `listen` and with a live query. A listener must
 * get exactly the committed events of its channel, in order. A live query must never go back, and must end up current.
 */

import assert from 'node:assert/strict';
import type { Client, Transaction } from '../../../src/client/index.ts';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { Instance, Stage } from './instance.ts';

export const EVENTS = 'CREATE TABLE event (id INTEGER PRIMARY KEY, channel TEXT, name TEXT, padding)';
const CHANNEL = 'a';

class ApplicationError extends Error {}

interface Observer {
  readonly instance: Instance;
  /** Whether its listener and live query have the option `resume`. */
  readonly resume: boolean;
  readonly messages: string[];
  /** The events that had been acknowledged before it started listening, and those that began after it was ready. */
  readonly earlier: ReadonlySet<string>;
  later: Set<string> | undefined;
  /** The last result of its live query. */
  count: number;
}

export class LiveCallers {
  readonly #stage: Stage;
  readonly #observers: Observer[] = [];
  /** The events on `CHANNEL` that are known to be committed. */
  readonly #acknowledged = new Set<string>();
  #lastEvent = 0;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  /** Resolves when the instance has stopped writing. It observes until the run ends. */
  run(instance: Instance): Promise<unknown> {
    const resume = this.#observers.length % 2 === 1;
    const observer = {
      instance,
      resume,
      messages: [],
      earlier: new Set(this.#acknowledged),
      later: undefined,
      count: -1,
    };
    this.#observers.push(observer);
    for (const observing of [this.#listen(observer), this.#watch(observer), this.#readOwnWrites(instance)]) {
      observing.catch((error: unknown) => this.#stage.world.violated(error as Error));
    }
    return this.#write(instance);
  }

  async #write(instance: Instance): Promise<void> {
    const stage = this.#stage;
    const { random } = stage;
    while (!stage.isOver) {
      const [name, channel] = [`event ${++this.#lastEvent}`, random.pick([CHANNEL, CHANNEL, 'b'])];
      for (const { later } of this.#observers) later?.add(name);
      const work = async (tx: Transaction): Promise<void> => {
        await tx.sql`INSERT INTO event VALUES (NULL, ${channel}, ${name}, zeroblob(${random.pick([0, 0, 3000])}))`;
        await tx.notify(channel, name);
        if (random.chance(0.1)) throw new ApplicationError();
        stage.committing(instance);
      };
      await this.#attempt(async () => {
        await instance.db.transaction(work, { retries: random.pick([0, 3]) });
        if (channel === CHANNEL) this.#acknowledged.add(name);
      });
      await instance.sleep(random.float() * random.pick([10, 400]));
    }
  }

  async #listen(observer: Observer): Promise<void> {
    const { instance, resume, messages } = observer;
    for (let after: string | undefined; ; await instance.sleep(100)) {
      const subscription = instance.db.listen<string>(CHANNEL, { after, resume });
      await this.#attempt(async () => {
        await subscription.ready;
        observer.later ??= new Set();
        for await (const { missed, message } of subscription) {
          assert.ok(!missed, 'a listener got a gap, although no message was pruned');
          messages.push(message);
          this.#stage.count('listen: message');
          await this.#dawdle(instance);
        }
      }, resume);
      after = subscription.position;
      this.#stage.count('listen: resumed');
    }
  }

  async #watch(observer: Observer): Promise<void> {
    const { instance, resume } = observer;
    for (; ; await instance.sleep(100)) {
      let oldest = Math.max(observer.count, this.#acknowledged.size);
      await this.#attempt(async () => {
        for await (const [row] of counts(instance.db, resume)) {
          assert.ok(row!.count >= oldest, `a live query went back in time, or repeated a result: ${row!.count}`);
          observer.count = row!.count;
          oldest = row!.count + 1;
          this.#stage.count('live: result');
          await this.#dawdle(instance);
        }
      }, resume);
    }
  }

  /** Starts short live queries on a second client, so that each picks a node anew. */
  async #readOwnWrites(instance: Instance): Promise<void> {
    const db = instance.newClient();
    for (; !this.#stage.isOver; await instance.sleep(this.#stage.random.float() * 300)) {
      const oldest = this.#acknowledged.size;
      await this.#attempt(async () => {
        for await (const [row] of counts(db)) {
          return assert.ok(row!.count >= oldest, 'a live query went back in time: it lacks an acknowledged write');
        }
      });
    }
  }

  async #dawdle(instance: Instance): Promise<void> {
    const { random } = this.#stage;
    if (random.chance(0.03)) await instance.sleep(random.float() * 1500);
  }

  async #attempt(work: () => Promise<void>, resume = false): Promise<void> {
    try {
      await work();
    } catch (error) {
      if (!(error instanceof DqliteError || error instanceof ApplicationError)) throw error;
      assert.ok(!resume || (error as DqliteError).code !== 'NO_LEADER', 'a loop with resume threw NO_LEADER');
    }
  }

  /** Must be called when the cluster has been healthy and idle for a while. */
  async verify(db: Client): Promise<void> {
    const rows = await db.sql<{ name: string }>`SELECT name FROM event WHERE channel = ${CHANNEL} ORDER BY id`;
    const events = rows.map(({ name }) => name);
    for (const { instance, messages, earlier, later, count } of this.#observers) {
      const first = messages.length === 0 ? events.length : events.indexOf(messages[0]!);
      const expected = events.slice(first, instance.isDead ? first + messages.length : undefined);
      assert.ok(first >= 0 && messages.join() === expected.join(), 'a listener lost, repeated or invented a message');
      assert.ok(!messages.some(name => earlier.has(name)), 'a listener got a message from before it started');
      if (instance.isDead) continue;
      assert.ok(later !== undefined, 'a listener never became ready');
      assert.ok(!events.slice(0, first).some(name => later.has(name)), 'a listener lost its first messages');
      assert.equal(count, events.length, 'a live query missed a change');
    }
  }
}

const counts = (db: Client, resume = false): AsyncIterable<{ count: number }[]> =>
  db.sql<{ count: number }>`SELECT count(*) AS count FROM event WHERE channel = ${CHANNEL}`.live({ resume });
