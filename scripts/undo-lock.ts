/** Measures how long an undo of one row in a large table takes, and holds the write lock: `undo-lock.js [ROWS]`. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Server } from '../src/recovery/transfer/server.ts';
import { Node } from '../src/node/index.ts';
import { openEntry, openPast } from '../src/recovery/point-in-time/index.ts';
import { freePort } from '../test/support/ports.ts';

const rows = Number(process.argv[2] ?? 1_000_000);
const folder = mkdtempSync(path.join(tmpdir(), 'dqlite-undo-'));
const address = `127.0.0.1:${await freePort()}`;
const node = await Node.start({ address, directory: path.join(folder, 'data'), archive: path.join(folder, 'archive') });
const db = await node.connect('app');

let [lockedAt, lockMs] = [0, 0];
const { exec } = Server.prototype;
Server.prototype.exec = async function (sql, parameters): Promise<void> {
  if (sql === 'BEGIN IMMEDIATE') lockedAt = performance.now();
  await exec.call(this, sql, parameters);
  if (sql === 'COMMIT') lockMs = performance.now() - lockedAt;
};

async function measure(what: string, undo: (entry: number) => Promise<unknown>): Promise<void> {
  await db.exec("UPDATE event SET body = 'wrong' WHERE id = 7");
  const began = performance.now();
  await undo(Number((await db.token()).split('-')[1]));
  console.log(`${what}: ${(performance.now() - began).toFixed(0)} ms, write lock ${lockMs.toFixed(1)} ms`);
}

try {
  await db.exec(`CREATE TABLE event (id INTEGER PRIMARY KEY, body TEXT);
    WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${rows}) INSERT INTO event SELECT i, hex(randomblob(20)) FROM n`);
  console.log(`one row in ${rows}, including the wait for the archive`);
  await measure('undo --entry', async entry => {
    const commit = await openEntry({ servers: [address] }, 'app', entry);
    await commit.revert().finally(() => commit.close());
  });
  await measure('undo --table', async entry => {
    const past = await openPast({ servers: [address], at: entry - 1 });
    await past.undo('app', { tables: ['event'] }).finally(() => past.close());
  });
} finally {
  await db.close();
  await node.close();
  rmSync(folder, { recursive: true, force: true });
}
