/** The shop with an external-content FTS5 index on its orders, maintained by the triggers from SQLite's manual. */

import type { Mix } from './mix.ts';

const ADD = 'INSERT INTO orders_fts (rowid, status) VALUES (new.id, new.status)';
const REMOVE = "INSERT INTO orders_fts (orders_fts, rowid, status) VALUES ('delete', old.id, old.status)";

const misindexed = (status: string): string =>
  `orders WHERE (status = '${status}') <> (id IN (SELECT rowid FROM orders_fts('${status}')))`;

/** The scripts of the result require the shop's tables. */
export function withFullTextIndex(shop: Mix): Mix {
  return {
    ...shop,
    load: [
      "CREATE VIRTUAL TABLE orders_fts USING fts5(status, content='orders', content_rowid='id')",
      "INSERT INTO orders_fts (orders_fts) VALUES ('rebuild')",
      `CREATE TRIGGER orders_insert AFTER INSERT ON orders BEGIN ${ADD}; END`,
      `CREATE TRIGGER orders_delete AFTER DELETE ON orders BEGIN ${REMOVE}; END`,
      `CREATE TRIGGER orders_update AFTER UPDATE ON orders BEGIN ${REMOVE}; ${ADD}; END`,
    ],
    conditions: {
      ...shop.conditions,
      'a search finds exactly the paid orders': misindexed('paid'),
      'a search finds exactly the shipped orders': misindexed('shipped'),
      'every indexed order exists': "orders_fts('paid OR shipped') WHERE rowid NOT IN (SELECT id FROM orders)",
    },
  };
}
