/** Long and large transactions on a table of counters. Each mix has one kind of call. */

import { firstRow } from '../database.ts';
import { between, series } from '../generators.ts';
import type { Call, Caller, Mix, Totals } from './mix.ts';

export const COUNTERS = 80_000;
export const INSERTS = 10_000;
const INCREMENTS = 10;

async function incrementSome({ db }: Caller): Promise<Totals> {
  const first = between(1, COUNTERS - INCREMENTS);
  await db.transaction(async tx => {
    for (let id = first; id < first + INCREMENTS; id++) {
      const { hits } = await firstRow<{ hits: number }>(tx, 'SELECT * FROM counters WHERE id = ? FOR UPDATE', id);
      await tx.exec('UPDATE counters SET hits = ? WHERE id = ?', hits + 1, id);
    }
  });
  return { hits: INCREMENTS };
}

async function incrementAll({ db }: Caller): Promise<Totals> {
  await db.transaction(tx => tx.exec('UPDATE counters SET hits = hits + 1 WHERE id <= ?', COUNTERS));
  return { hits: COUNTERS };
}

async function insertMany({ db }: Caller): Promise<Totals> {
  await db.transaction(async tx => {
    for (let row = 0; row < INSERTS; row++) await tx.exec('INSERT INTO counters (hits) VALUES (?)', 1);
  });
  return { counters: INSERTS, hits: INSERTS };
}

const mixOf = (call: Call): Mix => ({
  load: [
    'CREATE TABLE counters (id $ID, hits BIGINT NOT NULL)',
    // All values stay in the range that SQLite stores in two bytes, so that an update splits no pages.
    `${series(1, COUNTERS)} INSERT INTO counters (hits) SELECT 1000 FROM g`,
  ],
  calls: [[1, call]],
  totals: 'SELECT count(*) AS counters, sum(hits) AS hits FROM counters',
  conditions: {},
});

export const countersMixes: Readonly<Record<'twenty-statements' | 'large-update' | 'many-inserts', Mix>> = {
  'twenty-statements': mixOf(incrementSome),
  'large-update': mixOf(incrementAll),
  'many-inserts': mixOf(insertMany),
};
