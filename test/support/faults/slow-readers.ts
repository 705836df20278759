/**
 * Clients that send a query and do not read the response, while others write. Each pins the version that it began to read. The
 * pages that writers replace afterwards must not accumulate, and the writers must be unaffected.
 */

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { setTimeout as pass } from 'node:timers/promises';
import { median } from '../median.ts';
import { serve } from '../cluster/serve.ts';
import { temporaryDirectory } from '../temporary.ts';
import { Connection, requests } from '../client/connection.ts';

const WRITERS = 6;
/** The time before the readers start. */
const CALM_SECONDS = 2;
/** Rows of 1 kB that are rewritten again and again. */
const ROWS = 2000;
/** Three more readers start at this interval, so each group holds an older version than the next. */
const READERS_EVERY_SECONDS = 2;
const MAX_RSS = 700 * 2 ** 20;
const MIB = 2 ** 20;

const SCHEMA = `
  CREATE TABLE t (id INTEGER PRIMARY KEY, v BLOB);
  CREATE TABLE generation (id INTEGER PRIMARY KEY, number INTEGER);
  WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${ROWS})
  INSERT INTO t SELECT i, randomblob(1000) FROM n;
  INSERT INTO generation SELECT id, 0 FROM t WHERE id <= 20;`;

/** 40 MB: much more than sockets and servers buffer. */
const LONG_READ = `SELECT number, v FROM t, generation LIMIT ${20 * ROWS}`;
const ENDLESS_READ =
  'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i, (SELECT v FROM t WHERE id = 1) FROM n';

/** One writer replaces a whole table at once. The others replace rows in a second table. */
async function write(client: Connection, writer: number, counts: number[], state: { over: boolean }): Promise<void> {
  for (let row = writer; !state.over; row = (row + WRITERS) % ROWS) {
    if (writer === 0) await client.exec('UPDATE generation SET number = number + 1');
    else await client.exec('UPDATE t SET v = randomblob(1000) WHERE id = ?', row + 1);
    counts[writer]!++;
  }
}

/** Starts a query without reading its result. It must eventually return the data as of its start. */
async function stalledRead(address: string): Promise<() => Promise<void>> {
  const client = await Connection.open(address, 'x.db', { deadlineMs: 300_000 });
  const answer = client.values(LONG_READ);
  answer.catch(() => {});
  client.socket.pause();
  return async () => {
    client.socket.resume();
    const rows = await answer;
    assert.equal(rows.length, 20 * ROWS);
    assert.equal(new Set(rows.map(([number]) => number)).size, 1, 'a read sees one state from its start to its end');
    client.close();
  };
}

async function endlessRead(address: string): Promise<() => Promise<void>> {
  const client = await Connection.open(address, 'x.db');
  client.socket.pause();
  client.send(requests.querySql(ENDLESS_READ));
  return async () => client.close();
}

/** A transaction that reads something and is then abandoned. */
async function forgottenTransaction(address: string): Promise<() => Promise<void>> {
  const client = await Connection.open(address, 'x.db');
  await client.exec('BEGIN');
  const before = await client.values('SELECT number FROM generation');
  return async () => {
    assert.deepEqual(await client.values('SELECT number FROM generation'), before, 'a transaction sees one state');
    client.close();
  };
}

/**
 * `minRate`: the fraction of their throughput that the writers must keep. Over a few seconds, other load on the machine
 * dominates it, so short tests require only that the writers make progress.
 */
export async function watchSlowReaders(
  t: TestContext,
  { seconds, minRate = 0 }: { readonly seconds: number; readonly minRate?: number },
): Promise<void> {
  const node = await serve(t, { directory: temporaryDirectory(t) });
  const first = await Connection.open(node.address, 'x.db');
  await first.exec(SCHEMA);
  const counts = Array.from({ length: WRITERS }, () => 0);
  const state = { over: false };
  const clients = await Promise.all(counts.map(() => Connection.open(node.address, 'x.db')));
  const writing = Promise.all(clients.map((client, writer) => write(client, writer, counts, state)));
  const readers: (() => Promise<void>)[] = [];
  const rates: { calm: number[]; stalled: number[] } = { calm: [], stalled: [] };
  const resident: number[] = [];
  let before = 0;
  for (let second = 0; second < CALM_SECONDS + seconds; second++) {
    // This is the only fixed delay, because measuring a rate takes real time.
    await pass(1000);
    const total = counts.reduce((sum, count) => sum + count, 0);
    rates[readers.length === 0 ? 'calm' : 'stalled'].push(total - before);
    before = total;
    resident.push(node.child.memory().rss);
    const stalledSeconds = second + 1 - CALM_SECONDS;
    if (stalledSeconds < 0 || stalledSeconds % READERS_EVERY_SECONDS !== 0) continue;
    const { address } = node;
    readers.push(await stalledRead(address), await endlessRead(address), await forgottenTransaction(address));
  }
  state.over = true;
  await writing;
  const mib = (bytes: number): number => Math.round(bytes / MIB);
  const calm = median(rates.calm);
  const stalled = median(rates.stalled);
  t.diagnostic(
    `writes per second: ${calm} before, ${stalled} with up to ${readers.length} readers that do not read; ` +
      `resident: ${mib(resident[CALM_SECONDS - 1]!)} MiB before, at most ${mib(Math.max(...resident))} MiB`,
  );
  assert.ok(stalled > calm * minRate, `the writers slowed down: ${rates.calm.join(' ')} / ${rates.stalled.join(' ')}`);
  assert.ok(Math.max(...resident) < MAX_RSS, `${resident.map(mib).join(' ')} MiB`);
  assert.deepEqual(await first.values('SELECT count(*) FROM t'), [[BigInt(ROWS)]]);
  for (const goOn of readers) await goOn();
  await node.stop();
}
