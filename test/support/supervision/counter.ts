/**
 * An application for better-sqlite3 that is correct only as a single instance: it reads a counter at its start, and then counts in memory.
 * Two instances that write at the same time store a number twice. It ignores database errors, as many applications do.
 */

import http from 'node:http';
import { createRequire } from 'node:module';
import { WebSocketServer } from 'ws';
import type Driver from '../../../src/drivers/sync/index.ts';
import { serveAccounts, type Accounts } from './accounts.ts';
import { saveDocument } from './documents.ts';

const require = createRequire(import.meta.url);
const Database = require('better-sqlite3') as typeof Driver;
const { PORT, MACHINE, WRITE_MS, DQLITE_REPLICATE_SERVICE, DQLITE_EPOCH = ':0' } = process.env;
const epoch = Number(DQLITE_EPOCH.split(':')[1]);
console.log(`started ${process.pid} ${epoch}`);

const db = new Database(process.env['COUNTER_DATABASE_FILE'] ?? 'app.db');
db.exec('CREATE TABLE IF NOT EXISTS counts (n, epoch)');
if (DQLITE_REPLICATE_SERVICE) db.exec('CREATE TABLE IF NOT EXISTS documents (id INTEGER PRIMARY KEY, version)');
let count = db.prepare('SELECT coalesce(max(n), 0) FROM counts').pluck().get() as number;
const insert = db.prepare('INSERT INTO counts VALUES (?, ?)');

/** Returns the stored number, or undefined if the write has failed. */
function add(): number | undefined {
  const n = ++count;
  try {
    if (n % 2 === 0) insert.run(n, epoch);
    else db.transaction(() => insert.run(n, epoch)).immediate();
    return n;
  } catch {
    return undefined;
  }
}

function accountsFor(url: string): Accounts | undefined {
  try {
    return url.startsWith('/accounts') ? serveAccounts(Database, url) : undefined;
  } catch (error) {
    console.error(error);
    return undefined;
  }
}

const server = http.createServer(({ url }, response) => {
  const answer = { machine: MACHINE, pid: process.pid, epoch, n: url === '/add' ? add() : undefined };
  if (url === '/lock') db.exec(`BEGIN IMMEDIATE; INSERT INTO counts VALUES (-1, ${epoch})`);
  const respond = (isSaved?: boolean): void =>
    void response
      .setHeader('connection', 'close')
      .end(JSON.stringify({ ...answer, isSaved, accounts: accountsFor(url!) }));
  const [, id, version] = /^\/documents\/(\d+)\/(\d+)$/.exec(url!) ?? [];
  if (id === undefined) respond();
  else
    saveDocument(db, Number(id), Number(version)).then(
      () => respond(true),
      () => respond(false),
    );
});
const limits = { maxPayload: 1000, perMessageDeflate: false, closeTimeout: 1000 };
const sockets = new WebSocketServer({ noServer: true, ...limits, handleProtocols: () => false });
server.on('upgrade', (request, stream, head) =>
  sockets.handleUpgrade(request, stream, head, socket => {
    socket.on('error', () => {});
    socket.on('message', data => socket.send(`${MACHINE}: ${String(data)}`, { binary: false }));
  }),
);
server.listen(Number(PORT), '127.0.0.1');
if (WRITE_MS !== undefined) setInterval(add, Number(WRITE_MS));
process.on('SIGTERM', () => process.exit(0));
