/** The tables, initial rows and consistency conditions of the shop. */

import { filler, series } from '../generators.ts';
import type { Mix } from './mix.ts';

export interface ShopSize {
  readonly users: number;
  readonly products: number;
}

const STOCK = 10_000_000;

export function shopData({ users, products }: ShopSize): Omit<Mix, 'calls'> {
  return {
    load: [
      `CREATE TABLE users (id $ID, email TEXT NOT NULL UNIQUE, name TEXT, spent BIGINT NOT NULL DEFAULT 0,
        created BIGINT);
       CREATE TABLE addresses (id $ID, user_id BIGINT NOT NULL REFERENCES users, street TEXT);
       CREATE TABLE products (id $ID, name TEXT, description TEXT, price INTEGER, stock INTEGER);
       CREATE TABLE cart_items (id $ID, user_id BIGINT NOT NULL REFERENCES users,
        product_id BIGINT NOT NULL REFERENCES products, quantity INTEGER);
       CREATE TABLE orders (id $ID, user_id BIGINT NOT NULL REFERENCES users, status TEXT, total INTEGER,
        created BIGINT);
       CREATE TABLE order_items (id $ID, order_id BIGINT NOT NULL REFERENCES orders,
        product_id BIGINT NOT NULL REFERENCES products, quantity INTEGER, price INTEGER);
       CREATE TABLE payments (id $ID, order_id BIGINT NOT NULL UNIQUE REFERENCES orders, amount INTEGER);
       CREATE TABLE events (id $ID, user_id BIGINT, kind TEXT, created BIGINT)`,
      `${series(1, users)} INSERT INTO users (email, name, created) SELECT n || '@example.com', 'user ' || n, 0
        FROM g`,
      `INSERT INTO addresses (user_id, street) SELECT id, email FROM users`,
      `${series(1, products)} INSERT INTO products (name, description, price, stock)
        SELECT 'product ' || n, '${filler(200)}', 100 + n % 9900, ${STOCK} FROM g`,
      `INSERT INTO cart_items (user_id, product_id, quantity) SELECT id, 1 + id % ${products}, 1 FROM users`,
      `INSERT INTO orders (user_id, status, total, created) SELECT id, 'paid', 0, 0 FROM users`,
      `INSERT INTO order_items (order_id, product_id, quantity, price) SELECT id, 1 + id % ${products}, 0, 0
        FROM orders`,
      'INSERT INTO payments (order_id, amount) SELECT id, 0 FROM orders',
      `CREATE INDEX addresses_user ON addresses (user_id);
        CREATE INDEX cart_user ON cart_items (user_id, product_id);
        CREATE INDEX orders_user ON orders (user_id); CREATE INDEX items_order ON order_items (order_id)`,
    ],
    totals: `SELECT count(*) AS orders, sum(id * user_id % 1009) AS ids, (SELECT count(*)
        FROM events) AS events FROM orders`,
    conditions: {
      'an order has its items': `orders o WHERE total <> coalesce((SELECT sum(quantity * price)
        FROM order_items WHERE order_id = o.id), -1)`,
      'an order has its payment': `orders o LEFT JOIN payments p ON p.order_id = o.id
        WHERE total <> coalesce(amount, -1)`,
      'a user has their address': `users u LEFT JOIN addresses a ON a.user_id = u.id
        WHERE email <> coalesce(street, '')`,
      'no spending is lost': `users u WHERE spent <> coalesce((SELECT sum(total) FROM orders
        WHERE user_id = u.id), 0)`,
      'stock sold is stock ordered': `(SELECT product_id, sum(quantity) AS sold
        FROM order_items GROUP BY product_id) s JOIN products p ON p.id = product_id
        WHERE stock + sold <> ${STOCK}`,
    },
  };
}
