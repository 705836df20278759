/** The worst case for optimistic transactions: every call appends to one ledger, so any two concurrent calls conflict. */

import { firstRow } from '../database.ts';
import { between } from '../generators.ts';
import type { Caller, Mix, Totals } from './mix.ts';

const LAST_ENTRY = 'SELECT "id", "balance" FROM "ledger" ORDER BY "id" DESC LIMIT ?';
const APPEND = 'INSERT INTO "ledger" ("previous", "amount", "balance") VALUES (?, ?, ?) RETURNING "id"';

async function append({ db }: Caller): Promise<Totals> {
  const amount = between(1, 100);
  const id = await db.transaction(async tx => {
    const last = await firstRow<{ id: number; balance: number }>(tx, LAST_ENTRY, 1);
    return (await firstRow<{ id: number }>(tx, APPEND, last.id, amount, last.balance + amount)).id;
  });
  // The checksum detects an entry that was stored with a different id than the caller received.
  return { entries: 1, ids: (id * amount) % 1009 };
}

/** It needs serializable transactions. At READ COMMITTED, two calls can append to the same entry. */
export const ledgerMix: Mix = {
  load: [
    'CREATE TABLE ledger (id $ID, previous BIGINT, amount BIGINT NOT NULL, balance BIGINT NOT NULL)',
    'INSERT INTO ledger (amount, balance) VALUES (0, 0)',
  ],
  calls: [[1, append]],
  totals: 'SELECT count(*) AS entries, sum(id * amount % 1009) AS ids FROM ledger',
  conditions: {
    'each entry has at most one successor': '(SELECT 1 FROM ledger GROUP BY previous HAVING count(*) > 1) AS forks',
    'each balance adds its amount to the previous one':
      'ledger entry JOIN ledger prior ON prior.id = entry.previous WHERE entry.balance <> prior.balance + entry.amount',
  },
};
