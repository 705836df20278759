/**
 * The transactions of TPC-C, without think times, and with half the items and a third of the customers. As in the
 * tables, `w`, `d`, `c` and `o` are the ids of a warehouse, a district, a customer and an order.
 */

import { firstRow, type Statements } from '../database.ts';
import { between, distinct } from '../generators.ts';
import { Rollback, type Caller, type Mix, type Totals } from './mix.ts';
import { DISTRICTS, LAST_NAMES, tpccData, WAREHOUSES, type TpccSize } from './tpcc-data.ts';

const UNKNOWN_ITEM = 0;

/** TPC-C's NURand. */
const skewed = (mask: number, count: number): number => ((between(0, mask) | between(0, count - 1)) % count) + 1;
const homeWarehouse = (callerIndex: number): number => 1 + (callerIndex % WAREHOUSES);
const otherWarehouse = (w: number): number => ((w + between(0, WAREHOUSES - 2)) % WAREHOUSES) + 1;

/** Returns a function that finds the id of a random customer, in 60% of the cases by last name. */
function customerLookup(w: number, d: number, size: TpccSize): (tx: Statements) => Promise<number> {
  const id = skewed(255, size.customers);
  if (Math.random() >= 0.6) return async () => id;
  const name = `name${skewed(63, LAST_NAMES)}`;
  return async tx => {
    const rows = await tx.query<{ id: number }>(
      'SELECT id FROM customer WHERE w = ? AND d = ? AND last_name = ? ORDER BY first_name',
      w,
      d,
      name,
    );
    return rows[rows.length >> 1]!.id;
  };
}

async function newOrder({ db, index }: Caller, size: TpccSize): Promise<Totals> {
  const w = homeWarehouse(index);
  const d = between(1, DISTRICTS);
  const c = skewed(255, size.customers);
  const now = Date.now();
  const lines = distinct(between(5, 15), () => skewed(4095, size.items)).map(item => ({
    item,
    quantity: between(1, 10),
    supplier: between(1, 100) === 1 ? otherWarehouse(w) : w,
  }));
  if (between(1, 100) === 1) lines.at(-1)!.item = UNKNOWN_ITEM;
  await db.transaction(async tx => {
    await tx.query(
      `SELECT discount, last_name, credit, tax FROM customer c JOIN warehouse h ON h.id = c.w
        WHERE c.w = ? AND c.d = ? AND c.id = ?`,
      w,
      d,
      c,
    );
    const { o } = await firstRow<{ o: number }>(
      tx,
      'UPDATE district SET next_order = next_order + 1 WHERE w = ? AND id = ? RETURNING next_order - 1 AS o, tax',
      w,
      d,
    );
    await tx.exec('INSERT INTO ord VALUES (?, ?, ?, ?, ?, NULL, ?)', w, d, o, c, now, lines.length);
    await tx.exec('INSERT INTO new_order VALUES (?, ?, ?)', w, d, o);
    for (const [position, { item, quantity, supplier }] of lines.entries()) {
      const [found] = await tx.query<{ price: number }>('SELECT price, name, data FROM item WHERE id = ?', item);
      if (found === undefined) throw new Rollback();
      const stock = await firstRow<{ quantity: number; info: string }>(
        tx,
        'SELECT quantity, info, data FROM stock WHERE w = ? AND item = ? FOR UPDATE',
        supplier,
        item,
      );
      const left = stock.quantity - quantity;
      await tx.exec(
        'UPDATE stock SET quantity = ?, ytd = ytd + ?, orders = orders + 1 WHERE w = ? AND item = ?',
        left < 10 ? left + 91 : left,
        quantity,
        supplier,
        item,
      );
      const line = [w, d, o, position + 1, item, supplier, quantity, quantity * found.price, stock.info];
      await tx.exec('INSERT INTO line VALUES (?, ?, ?, ?, ?, ?, NULL, ?, ?, ?)', ...line);
    }
  });
  return { orders: 1 };
}

async function payment({ db, index }: Caller, size: TpccSize): Promise<Totals> {
  const w = homeWarehouse(index);
  const d = between(1, DISTRICTS);
  const amount = between(100, 500_000);
  const now = Date.now();
  const payer = Math.random() < 0.85 ? { w, d } : { w: otherWarehouse(w), d: between(1, DISTRICTS) };
  const lookUp = customerLookup(payer.w, payer.d, size);
  await db.transaction(async tx => {
    const warehouse = await firstRow<{ name: string }>(
      tx,
      'UPDATE warehouse SET ytd = ytd + ? WHERE id = ? RETURNING name, address',
      amount,
      w,
    );
    const district = await firstRow<{ name: string }>(
      tx,
      'UPDATE district SET ytd = ytd + ? WHERE w = ? AND id = ? RETURNING name, address',
      amount,
      w,
      d,
    );
    const c = await lookUp(tx);
    const key = [payer.w, payer.d, c];
    const customer = await firstRow<{ credit: string; balance: number; data: string }>(
      tx,
      'SELECT first_name, last_name, credit, balance, data FROM customer WHERE w = ? AND d = ? AND id = ? FOR UPDATE',
      ...key,
    );
    const data = customer.credit === 'BC' ? `${c} ${amount} ${customer.data}`.slice(0, 450) : customer.data;
    await tx.exec(
      `UPDATE customer SET balance = ?, paid = paid + ?, payments = payments + 1, data = ?
        WHERE w = ? AND d = ? AND id = ?`,
      customer.balance - amount,
      amount,
      data,
      ...key,
    );
    const note = `${warehouse.name} ${district.name}`;
    await tx.exec('INSERT INTO history VALUES (?, ?, ?, ?, ?, ?, ?, ?)', ...key, w, d, now, amount, note);
  });
  return { paid: amount };
}

async function orderStatus({ db, index }: Caller, size: TpccSize): Promise<void> {
  const w = homeWarehouse(index);
  const d = between(1, DISTRICTS);
  const lookUp = customerLookup(w, d, size);
  await db.transaction(async tx => {
    const c = await lookUp(tx);
    await tx.query('SELECT first_name, last_name, balance FROM customer WHERE w = ? AND d = ? AND id = ?', w, d, c);
    const order = await firstRow<{ id: number; lines: number }>(
      tx,
      'SELECT id, carrier, lines FROM ord WHERE w = ? AND d = ? AND c = ? ORDER BY id DESC LIMIT 1',
      w,
      d,
      c,
    );
    const lines = await tx.query(
      'SELECT item, quantity, amount, delivered FROM line WHERE w = ? AND d = ? AND o = ?',
      w,
      d,
      order.id,
    );
    if (lines.length !== order.lines) throw new Error(`order ${order.id} has ${lines.length} of ${order.lines} lines`);
  }, 'read-only');
}

async function delivery({ db, index }: Caller): Promise<void> {
  const w = homeWarehouse(index);
  const carrier = between(1, 10);
  const now = Date.now();
  await db.transaction(async tx => {
    for (let d = 1; d <= DISTRICTS; d++) {
      const [next] = await tx.query<{ o: number }>(
        'SELECT o FROM new_order WHERE w = ? AND d = ? ORDER BY o LIMIT 1 FOR UPDATE',
        w,
        d,
      );
      if (next === undefined) continue;
      const key = [w, d, next.o];
      await tx.exec('DELETE FROM new_order WHERE w = ? AND d = ? AND o = ?', ...key);
      const { c } = await firstRow<{ c: number }>(
        tx,
        'UPDATE ord SET carrier = ? WHERE w = ? AND d = ? AND id = ? RETURNING c',
        carrier,
        ...key,
      );
      const lines = await tx.query<{ amount: number }>(
        'UPDATE line SET delivered = ? WHERE w = ? AND d = ? AND o = ? RETURNING amount',
        now,
        ...key,
      );
      await tx.exec(
        'UPDATE customer SET balance = balance + ?, deliveries = deliveries + 1 WHERE w = ? AND d = ? AND id = ?',
        lines.reduce((sum, { amount }) => sum + amount, 0),
        w,
        d,
        c,
      );
    }
  });
}

async function stockLevel({ db, index }: Caller): Promise<void> {
  const w = homeWarehouse(index);
  const d = between(1, DISTRICTS);
  const threshold = between(10, 20);
  await db.transaction(async tx => {
    const { next_order: next } = await firstRow<{ next_order: number }>(
      tx,
      'SELECT next_order FROM district WHERE w = ? AND id = ?',
      w,
      d,
    );
    const lowStock = `SELECT count(DISTINCT item) FROM line l WHERE w = ? AND d = ? AND o >= ? AND o < ?
      AND (SELECT quantity FROM stock s WHERE s.w = l.w AND s.item = l.item) < ?`;
    await tx.query(lowStock, w, d, next - 20, next, threshold);
  }, 'read-only');
}

export function tpccMix(percent: number): Mix {
  // Every last name must occur in every district.
  const size = { items: 500 * percent, customers: Math.max(LAST_NAMES, 10 * percent) };
  return {
    ...tpccData(size),
    calls: [
      [45, caller => newOrder(caller, size)],
      [43, caller => payment(caller, size)],
      [4, caller => orderStatus(caller, size)],
      [4, delivery],
      [4, stockLevel],
    ],
  };
}
