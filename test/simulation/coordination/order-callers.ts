/** Places orders with `optimistic: true`, beside ordinary clients that insert and delete orders of their own. */

import assert from 'node:assert/strict';
import { DqliteError } from '../../../src/base/lib/errors.ts';
import type { Client, Transaction } from '../../../src/client/index.ts';
import { AppendCallers, APPENDS } from './append-callers.ts';
import type { Instance, Stage } from './instance.ts';

/** `issued` and `added` also remember the rows that were deleted or replaced. */
export const ORDERS: string = `${APPENDS};
  CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL);
  CREATE TABLE item (id INTEGER PRIMARY KEY ON CONFLICT REPLACE, parent INTEGER, name TEXT NOT NULL);
  CREATE TABLE added (name TEXT);
  CREATE TRIGGER add_item AFTER INSERT ON item BEGIN INSERT INTO added VALUES (new.name); END;
  CREATE TABLE issued (id INTEGER, name TEXT);
  CREATE TRIGGER issue AFTER INSERT ON orders BEGIN INSERT INTO issued VALUES (new.id, new.name); END;
  CREATE TABLE account (id INTEGER PRIMARY KEY, orders INTEGER);
  INSERT INTO account VALUES (0, 0), (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0), (7, 0)`;

const ACCOUNTS = 8;
const ITEMS = 3;
const CALLS_PER_BURST = 4;
const ADD_ORDER = 'INSERT INTO orders (name) VALUES (?)';
/** Takes the highest id that was skipped so far, which an open transaction has probably reserved. */
const FILL_GAP = `INSERT INTO orders SELECT id - 1, ? FROM issued
  WHERE id > 1 AND id - 1 NOT IN (SELECT id FROM issued) ORDER BY id DESC LIMIT 1`;

export class OrderCallers {
  readonly #stage: Stage;
  /** The id that each call has reported, or null if it has reported that it had no effect. */
  readonly #outcomes = new Map<string, number | null>();
  readonly #appends: AppendCallers;
  #callCount = 0;

  constructor(stage: Stage) {
    this.#stage = stage;
    this.#appends = new AppendCallers(stage);
  }

  async run(instance: Instance): Promise<void> {
    await Promise.all([this.#placeOrders(instance), this.#appends.run(instance)]);
  }

  async #placeOrders(instance: Instance): Promise<void> {
    const { random } = this.#stage;
    const optimistic = instance.newClient({ optimistic: true });
    while (!this.#stage.isOver) {
      const orders = Array.from({ length: CALLS_PER_BURST }, () => this.#order(instance, optimistic));
      await instance.sleep(random.float() * 25);
      await Promise.all([...orders, this.#interfere(random.pick([instance.db, optimistic]))]);
      await instance.sleep(random.float() * 600);
    }
  }

  #order(instance: Instance, db: Client): Promise<void> {
    const { random } = this.#stage;
    const account = random.below(ACCOUNTS);
    const place = async (tx: Transaction, name: string): Promise<number> => {
      const [before] = await tx.query<{ orders: number }>('SELECT orders FROM account WHERE id = ?', [account]);
      const id = Number((await tx.exec(ADD_ORDER, [name])).lastInsertId);
      const returning = random.pick(['', 'RETURNING id']);
      await Promise.all([
        tx.query(`INSERT INTO item (parent, name) VALUES (?1, ?2), (?1, ?2) ${returning}`, [id, name]).result(),
        tx.exec('INSERT OR ROLLBACK INTO item (parent, name) VALUES (?, ?)', [id, random.chance(0.05) ? null : name]),
        tx.exec('UPDATE account SET orders = ? WHERE id = ?', [before!.orders + 1, account]),
      ]);
      // The transaction continues with the lock.
      if (random.chance(0.05)) await tx.query('PRAGMA user_version');
      await instance.sleep(random.float() * random.pick([0, 30]));
      this.#stage.committing(instance);
      return id;
    };
    const options = random.chance(0.1) ? ({ mode: 'immediate' } as const) : {};
    return this.#call('order', name => db.transaction(tx => place(tx, name), options));
  }

  #interfere(db: Client): Promise<void> {
    const { random } = this.#stage;
    return this.#call('other', async name => {
      if (random.chance(0.3)) return Number((await db.exec(ADD_ORDER, [name])).lastInsertId);
      if (random.chance(0.3)) return void (await db.exec('INSERT INTO item (name) VALUES (?)', [name]));
      await db.batch([
        { sql: random.pick([ADD_ORDER, FILL_GAP]), parameters: [name] },
        { sql: 'DELETE FROM orders WHERE name = ?', parameters: [name] },
      ]);
      return undefined;
    });
  }

  async #call(kind: string, work: (name: string) => Promise<number | undefined>): Promise<void> {
    const name = `${kind} ${this.#callCount++}`;
    try {
      const id = await work(name);
      if (id !== undefined) this.#outcomes.set(name, id);
      this.#stage.count(`${kind}: committed`);
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code === 'USAGE') throw error;
      assert.doesNotMatch(error.message, /UNIQUE/);
      if (error.committed === false) this.#outcomes.set(name, null);
      this.#stage.count(`${kind}: ${error.committed === false ? 'failed' : 'unknown'}`);
    }
  }

  async verify(db: Client): Promise<void> {
    const issued = await db.query<{ id: number; name: string }>('SELECT id, name FROM issued ORDER BY rowid');
    const ids = new Map(issued.map(({ id, name }) => [name, id]));
    assert.equal(ids.size, issued.length, 'a call took effect twice');
    assert.equal(new Set(ids.values()).size, issued.length, 'an AUTOINCREMENT id was used twice');
    for (const [name, id] of this.#outcomes) assert.equal(ids.get(name) ?? null, id, `wrong outcome of ${name}`);
    const lost = await db.query('SELECT name FROM added EXCEPT SELECT name FROM item');
    assert.deepEqual(lost, [], 'an item was overwritten');
    const orders = issued.filter(({ name }) => name.startsWith('order'));
    assert.deepEqual(
      await db.query('SELECT parent AS id, name, count(*) AS n FROM item WHERE parent GROUP BY 1, 2 ORDER BY 1'),
      orders.map(order => ({ ...order, n: ITEMS })).toSorted((a, b) => a.id - b.id),
      'the items do not match the orders',
    );
    assert.deepEqual(await db.query('SELECT sum(orders) AS n FROM account'), [{ n: orders.length }], 'a lost update');
    for (const [i, { id }] of orders.entries())
      if (id < (orders[i - 1]?.id ?? 0)) this.#stage.count('ids out of order');
    await this.#appends.verify(db);
  }
}
