/** The tables, initial rows and consistency conditions of the TPC-C-like mix. Money is in cents. */

import { filler, series } from '../generators.ts';
import type { Mix } from './mix.ts';

export interface TpccSize {
  readonly items: number;
  /** Per district. Each starts with one order. */
  readonly customers: number;
}

export const WAREHOUSES = 4;
export const DISTRICTS = 10;
export const LAST_NAMES = 333;

export function tpccData({ items, customers }: TpccSize): Omit<Mix, 'calls'> {
  const delivered = Math.round(0.7 * customers);
  return {
    load: [
      `CREATE TABLE warehouse (id INTEGER PRIMARY KEY, name TEXT, address TEXT, tax INTEGER, ytd BIGINT);
       CREATE TABLE district (w INTEGER, id INTEGER, name TEXT, address TEXT, tax INTEGER, ytd BIGINT,
        next_order INTEGER, PRIMARY KEY (w, id)) $CLUSTERED;
       CREATE TABLE customer (w INTEGER, d INTEGER, id INTEGER, first_name TEXT, last_name TEXT,
        credit TEXT, discount INTEGER, balance BIGINT, paid BIGINT, payments INTEGER, deliveries INTEGER,
        data TEXT, PRIMARY KEY (w, d, id));
       CREATE TABLE history (cw INTEGER, cd INTEGER, c INTEGER, w INTEGER, d INTEGER, at BIGINT,
        amount INTEGER, data TEXT);
       CREATE TABLE ord (w INTEGER, d INTEGER, id INTEGER, c INTEGER, at BIGINT, carrier INTEGER,
        lines INTEGER, PRIMARY KEY (w, d, id)) $CLUSTERED;
       CREATE TABLE new_order (w INTEGER, d INTEGER, o INTEGER, PRIMARY KEY (w, d, o)) $CLUSTERED;
       CREATE TABLE line (w INTEGER, d INTEGER, o INTEGER, number INTEGER, item INTEGER,
        supplier INTEGER, delivered BIGINT, quantity INTEGER, amount INTEGER, info TEXT,
        PRIMARY KEY (w, d, o, number)) $CLUSTERED;
       CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, price INTEGER, data TEXT);
       CREATE TABLE stock (w INTEGER, item INTEGER, quantity INTEGER, ytd INTEGER, orders INTEGER, info TEXT,
        data TEXT, other TEXT, PRIMARY KEY (w, item))`,
      `${series(1, WAREHOUSES)} INSERT INTO warehouse SELECT n, 'w' || n, '${filler(60)}', 7, 0 FROM g`,
      `${series(1, DISTRICTS)} INSERT INTO district SELECT id, n, 'd' || n, address, 5, 0, ${customers + 1}
        FROM warehouse CROSS JOIN g`,
      `${series(1, items)} INSERT INTO item SELECT n, 'item' || n, 100 + n % 9900, '${filler(40)}' FROM g`,
      ...Array.from(
        { length: WAREHOUSES },
        (_, w) => `INSERT INTO stock
        SELECT ${w + 1}, id, 10 + id % 91, 0, 0, '${filler(24)}', data, '${filler(216)}' FROM item`,
      ),
      `${series(1, customers)} INSERT INTO customer
        SELECT w, id, n, 'first' || n, 'name' || (1 + n % ${LAST_NAMES}),
        CASE n % 10 WHEN 0 THEN 'BC' ELSE 'GC' END, n % 50, 0, 0, 0, 0, '${filler(450)}'
        FROM district CROSS JOIN g ORDER BY 1, 2, 3`,
      `INSERT INTO ord SELECT w, d, id, id, 0, CASE WHEN id <= ${delivered} THEN 1 END, 10 FROM customer`,
      'INSERT INTO new_order SELECT w, d, id FROM ord WHERE carrier IS NULL',
      `${series(1, 10)} INSERT INTO line
        SELECT w, d, id, n, 1 + (id * 7919 + n * 104729) % ${items}, w, carrier, 5,
        CASE WHEN carrier IS NULL THEN 500 ELSE 0 END, '${filler(24)}' FROM ord CROSS JOIN g ORDER BY 1, 2, 3, 4`,
      `CREATE INDEX customer_name ON customer (w, d, last_name, first_name);
        CREATE INDEX ord_customer ON ord (w, d, c, id)`,
    ],
    totals: 'SELECT (SELECT count(*) FROM ord) AS orders, (SELECT sum(ytd) FROM warehouse) AS paid',
    conditions: {
      'warehouse total is that of its districts': `warehouse h WHERE ytd <> (SELECT sum(ytd) FROM district
        WHERE w = h.id)`,
      'order numbers have no gaps': `district x JOIN (SELECT w, d, max(id) AS top, count(*) AS n
        FROM ord GROUP BY w, d) o ON o.w = x.w AND o.d = x.id WHERE top <> next_order - 1 OR n <> top`,
      'new orders are the newest, without gaps': `district x
        JOIN (SELECT w, d, max(o) AS top, min(o) AS low, count(*) AS n FROM new_order GROUP BY w, d) o
        ON o.w = x.w AND o.d = x.id WHERE top <> next_order - 1 OR n <> top - low + 1`,
      'orders have their lines, delivered with them': `ord x WHERE lines <> (SELECT count(*) FROM line l
        WHERE l.w = x.w AND l.d = x.d AND l.o = x.id AND (delivered IS NULL) = (carrier IS NULL))`,
      'undelivered orders are new orders': `ord x LEFT JOIN new_order n
        ON n.w = x.w AND n.d = x.d AND n.o = x.id WHERE (carrier IS NULL) = (n.o IS NULL)`,
      'district total is that of its history': `district x LEFT JOIN (SELECT w, d, sum(amount) AS total
        FROM history GROUP BY w, d) h ON h.w = x.w AND h.d = x.id WHERE ytd <> coalesce(total, 0)`,
      'balance is deliveries minus payments': `(SELECT x.w, x.d, c,
        sum(CASE WHEN delivered IS NULL THEN 0 ELSE amount END) AS total FROM ord x JOIN line l
        ON l.w = x.w AND l.d = x.d AND l.o = x.id GROUP BY x.w, x.d, c) s JOIN customer k
        ON k.w = s.w AND k.d = s.d AND k.id = s.c WHERE balance + paid <> total`,
      'no stock update is lost': 'stock WHERE (quantity + ytd - 10 - item % 91) % 91 <> 0',
      'stock sold is stock ordered': `warehouse WHERE (SELECT sum(ytd) FROM stock) <> (SELECT sum(quantity)
        FROM line WHERE o > ${customers})`,
    },
  };
}
