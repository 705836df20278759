/** A shop as an ORM would query it: generated ids, RETURNING, whole rows and foreign keys. */

import { firstRow } from '../database.ts';
import { between, distinct } from '../generators.ts';
import { Rollback, type Call, type Caller, type Mix, type Totals } from './mix.ts';
import { shopData, type ShopSize } from './shop-data.ts';

const INSERT_EVENT = 'INSERT INTO "events" ("user_id", "kind", "created") VALUES (?, ?, ?) RETURNING "id"';

/** At full size, the first product gets 4% of the sales. */
const popularProduct = (size: ShopSize): number => 1 + Math.floor(size.products * Math.random() ** 3);

async function checkout({ db }: Caller, size: ShopSize): Promise<Totals> {
  const user = between(1, size.users);
  const ids = distinct(between(1, 4), () => popularProduct(size));
  const quantity = between(1, 3);
  const now = Date.now();
  const orderId = await db.transaction(async tx => {
    const { spent } = await firstRow<{ spent: number }>(tx, 'SELECT * FROM "users" WHERE "id" = ? FOR UPDATE', user);
    const products = await tx.query<{ id: number; price: number }>(
      `SELECT * FROM "products" WHERE "id" IN (${ids.map(() => '?').join()}) ORDER BY "id"`,
      ...ids,
    );
    const total = quantity * products.reduce((sum, { price }) => sum + price, 0);
    const order = await firstRow<{ id: number }>(
      tx,
      'INSERT INTO "orders" ("user_id", "status", "total", "created") VALUES (?, ?, ?, ?) RETURNING *',
      user,
      'paid',
      total,
      now,
    );
    for (const { id, price } of products) {
      await tx.query(
        'INSERT INTO "order_items" ("order_id", "product_id", "quantity", "price") VALUES (?, ?, ?, ?) RETURNING "id"',
        order.id,
        id,
        quantity,
        price,
      );
      const changed = await tx.exec(
        'UPDATE "products" SET "stock" = "stock" - ? WHERE "id" = ? AND "stock" >= ?',
        quantity,
        id,
        quantity,
      );
      if (changed !== 1) throw new Rollback();
    }
    await tx.query('INSERT INTO "payments" ("order_id", "amount") VALUES (?, ?) RETURNING "id"', order.id, total);
    await tx.exec('UPDATE "users" SET "spent" = ? WHERE "id" = ?', spent + total, user);
    await tx.exec('DELETE FROM "cart_items" WHERE "user_id" = ?', user);
    return order.id;
  });
  // The checksum detects an order that was stored with a different id than the caller received.
  return { orders: 1, ids: (orderId * user) % 1009 };
}

async function addToCart({ db }: Caller, size: ShopSize): Promise<void> {
  const user = between(1, size.users);
  const product = popularProduct(size);
  await db.transaction(async tx => {
    await tx.query('SELECT * FROM "products" WHERE "id" = ?', product);
    const [item] = await tx.query<{ id: number }>(
      'SELECT * FROM "cart_items" WHERE "user_id" = ? AND "product_id" = ? LIMIT ?',
      user,
      product,
      1,
    );
    if (item === undefined) {
      await tx.query(
        'INSERT INTO "cart_items" ("user_id", "product_id", "quantity") VALUES (?, ?, 1) RETURNING *',
        user,
        product,
      );
    } else {
      await tx.query('UPDATE "cart_items" SET "quantity" = "quantity" + 1 WHERE "id" = ? RETURNING *', item.id);
    }
  });
}

async function signUp({ db }: Caller): Promise<Totals> {
  const email = `${between(1e14, 1e15)}@example.com`;
  const now = Date.now();
  await db.transaction(async tx => {
    await tx.query('SELECT "id" FROM "users" WHERE "email" = ?', email);
    const { id } = await firstRow<{ id: number }>(
      tx,
      'INSERT INTO "users" ("email", "name", "created") VALUES (?, ?, ?) RETURNING *',
      email,
      'new user',
      now,
    );
    await tx.query('INSERT INTO "addresses" ("user_id", "street") VALUES (?, ?) RETURNING *', id, email);
    await tx.query(INSERT_EVENT, id, 'signed up', now);
  });
  return { events: 1 };
}

async function ship({ db }: Caller, size: ShopSize): Promise<Totals> {
  const user = between(1, size.users);
  const now = Date.now();
  await db.transaction(async tx => {
    const orders = await tx.query<{ id: number }>(
      'SELECT * FROM "orders" WHERE "user_id" = ? ORDER BY "created"',
      user,
    );
    await tx.query('UPDATE "orders" SET "status" = ? WHERE "id" = ? RETURNING *', 'shipped', orders.at(-1)!.id);
    await tx.query(INSERT_EVENT, user, 'shipped', now);
  });
  return { events: 1 };
}

async function browse({ db }: Caller, size: ShopSize): Promise<void> {
  await db.query('SELECT * FROM "products" WHERE "id" >= ? ORDER BY "id" LIMIT ?', popularProduct(size), 10);
  await db.query('SELECT * FROM "cart_items" WHERE "user_id" = ?', between(1, size.users));
}

/** An autocommit INSERT into a table that transactions also fill. */
async function logEvent({ db }: Caller, size: ShopSize): Promise<Totals> {
  await db.query(INSERT_EVENT, between(1, size.users), 'visited', Date.now());
  return { events: 1 };
}

const sizeOf = (percent: number): ShopSize => ({ users: 500 * percent, products: 200 * percent });

export function shopMix(percent: number): Mix {
  const size = sizeOf(percent);
  return {
    ...shopData(size),
    calls: [
      [30, caller => checkout(caller, size)],
      [25, caller => addToCart(caller, size)],
      [10, signUp],
      [10, caller => ship(caller, size)],
      [20, caller => browse(caller, size)],
      [5, caller => logEvent(caller, size)],
    ],
  };
}

/** Times single reads. With 16 callers, it makes about 150 of them and 75 of the shop's calls per second. */
export function pacedReadsMix(percent: number): Mix {
  const shop = shopMix(percent);
  const size = sizeOf(percent);
  const timedCall: Call = async ({ db }) => {
    await firstRow(db, 'SELECT * FROM "products" WHERE "id" = ?', popularProduct(size));
  };
  return { ...shop, calls: [...shop.calls, [200, timedCall]], intervalMs: 71, timedCall };
}
