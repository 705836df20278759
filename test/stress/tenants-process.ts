/** Opens many databases, uses each twice, and prints the peak memory in MiB. Arguments: the driver's options, the count, and the rows to read. */

import assert from 'node:assert/strict';
import Database from '../../src/drivers/sync/index.ts';

const options = JSON.parse(process.argv[2]!) as Database.Options;
const rows = Number(process.argv[4]);
const tenants = Array.from({ length: Number(process.argv[3]) }, (_, i) => {
  // A user function keeps the statements in this thread.
  const db = new Database(`${i}.db`, options).function('local', (value: unknown) => value);
  const count = db.prepare('SELECT local(count(*)) FROM item WHERE rowid <= ?').pluck();
  // The first transaction stays open while its caches are freed.
  if (i === 0) db.exec('BEGIN; UPDATE item SET body = 7 WHERE rowid = 1');
  assert.equal(count.get(rows), rows);
  return db;
});
assert.equal(tenants[0]!.exec('COMMIT').prepare('SELECT body FROM item').pluck().get(), 7);
for (const db of tenants)
  assert.equal(db.transaction(() => db.prepare('SELECT local(max(rowid)) FROM item').pluck().get())(), 1250);
console.log(Math.round(process.resourceUsage().maxRSS / 1024));
