/**
 * Measures what page deltas gain: `deltas.js [loopback|tls|distant|large ...]`. The default is the first three, which
 * take two minutes. Each cluster switches deltas on and off in alternating rounds, so that both results come
 * from the same warm processes. `large` is the worst case: its table is much larger than the bases.
 */

import { fork, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { administer, connect, type Client } from '../src/client/index.ts';
import { createSecret } from '../src/base/host/index.ts';
import type { NodeOptions } from '../src/node/index.ts';
import { median } from '../test/support/median.ts';
import { freePort } from '../test/support/ports.ts';
import type { Usage } from './deltas/member.ts';
import { SlowLink } from './deltas/slow-link.ts';

const ROWS = 10_000;
const LARGE_ROWS = 400_000;
const ROUNDS = 15;
const ROUND_MS = 150;
/** Half of it warms up each setting. Cold code would make deltas look slower than they are. */
const WARM_UP_MS = 12_000;
const DELAY_MS = 10;
/** 20 Mbit/s. */
const LIMITED_BYTES_PER_MS = 2500;

interface Workload {
  readonly name: string;
  readonly callers: number;
  run(db: Client, rows: number): Promise<unknown>;
}

const WORKLOADS: readonly Workload[] = [
  { name: 'INSERT, 1 caller', callers: 1, run: db => db.exec('INSERT INTO s (v) VALUES (?)', ['sixteen-byte-row']) },
  {
    name: 'transaction, 16 callers',
    callers: 16,
    run(db, rows) {
      const id = 1 + Math.floor(Math.random() * rows);
      return db.transaction(
        async transaction => {
          const [row] = await transaction.query<{ n: number }>('SELECT n FROM r WHERE id = ?', [id]);
          await transaction.exec('UPDATE r SET n = ? WHERE id = ?', [row!.n + 1, id]);
        },
        { retries: 20 },
      );
    },
  },
];

interface Subject {
  /** The leader comes first. */
  readonly members: readonly ChildProcess[];
  readonly db: Client;
  readonly rows: number;
}

/** Sends a message to a member's process, and resolves with its reply. */
async function ask(member: ChildProcess, message: NodeOptions | boolean): Promise<Usage> {
  member.send(message);
  return ((await once(member, 'message')) as [Usage])[0];
}

/** Returns the rate, and per operation the CPU time of the leader and a follower, and the bytes to that follower. */
async function round({ members, db, rows }: Subject, load: Workload, hasDeltas: boolean, ms: number) {
  await Promise.all(members.map(member => ask(member, hasDeltas)));
  const startMs = performance.now();
  let count = 0;
  const call = async (): Promise<void> => {
    for (; performance.now() < startMs + ms; count++) await load.run(db, rows);
  };
  await Promise.all(Array.from({ length: load.callers }, call));
  const rate = (count * 1000) / (performance.now() - startMs);
  const [leader, follower] = await Promise.all(members.map(member => ask(member, hasDeltas)));
  return [rate, leader!.cpuUs / count, follower!.cpuUs / count, follower!.receivedBytes / count];
}

async function compare(title: string, subject: Subject): Promise<void> {
  for (const load of WORKLOADS) {
    const [off, on]: [number[][], number[][]] = [[], []];
    for (let number = 0; number < ROUNDS; number++) {
      for (const hasDeltas of number % 2 === 0 ? [false, true] : [true, false]) {
        (hasDeltas ? on : off).push(await round(subject, load, hasDeltas, ROUND_MS));
      }
    }
    const columns = ['per second', 'leader µs', 'follower µs', 'bytes'].map((name, column) => {
      const [before, after] = [off, on].map(rounds => median(rounds.map(values => values[column]!)).toFixed(0));
      const ratio = median(on.map((values, number) => values[column]! / off[number]![column]!));
      return `${name} ${before} -> ${after} (${ratio.toFixed(2)})`;
    });
    console.log(`${title}; ${load.name}: ${columns.join(', ')}`);
  }
}

/** With `distant`, the followers are behind slow links. The leader and the client stay close to each other. */
async function measure(kind: string, folder: string): Promise<void> {
  const protection = kind === 'tls' ? { secret: createSecret() } : {};
  const members: ChildProcess[] = [];
  const links: SlowLink[] = [];
  const servers = [`127.0.0.1:${await freePort()}`];
  try {
    for (let number = 0; number < 3; number++) {
      const bind = number === 0 ? servers[0]! : `127.0.0.1:${await freePort()}`;
      const link = kind === 'distant' && number > 0 ? await SlowLink.to(bind) : undefined;
      if (link !== undefined) links.push(link);
      const member = fork(new URL('deltas/member.js', import.meta.url));
      members.push(member);
      const directory = path.join(folder, `${kind}-${number}`);
      await ask(member, {
        address: link?.address ?? bind,
        bind,
        directory,
        ...protection,
        ...(number > 0 && { join: servers }),
      });
    }
    const admin = administer({ servers, ...protection });
    while ((await admin.servers()).filter(({ role }) => role === 'voter').length < 3) await setTimeout(50);
    const db = await connect({ servers, database: 'deltas', maxConnections: 16, ...protection });
    const subject = { members, db, rows: kind === 'large' ? LARGE_ROWS : ROWS };
    await db.exec(`CREATE TABLE s (id INTEGER PRIMARY KEY, v); CREATE TABLE r (id INTEGER PRIMARY KEY, v, n);
      WITH c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT ${subject.rows})
      INSERT INTO r SELECT x, hex(randomblob(50)), 0 FROM c`);
    for (const load of WORKLOADS) {
      for (const hasDeltas of [false, true]) await round(subject, load, hasDeltas, WARM_UP_MS / 2);
    }
    for (const link of links) link.delayMs = DELAY_MS;
    await compare(kind === 'distant' ? `${DELAY_MS} ms` : kind, subject);
    for (const link of links) link.bytesPerMs = LIMITED_BYTES_PER_MS;
    if (kind === 'distant') await compare(`${DELAY_MS} ms, 20 Mbit/s`, subject);
    await db.close();
  } finally {
    const running = members.filter(member => member.kill('SIGKILL'));
    await Promise.all(running.map(member => once(member, 'exit')));
    for (const link of links) link.close();
  }
}

const KINDS = ['loopback', 'tls', 'distant', 'large'];
const kinds = process.argv.length > 2 ? process.argv.slice(2) : KINDS.slice(0, 3);
if (!kinds.every(kind => KINDS.includes(kind))) throw new Error(`usage: deltas.js [${KINDS.join('|')} ...]`);
const folder = mkdtempSync(path.join(tmpdir(), 'dqlite-deltas-'));
try {
  console.log('full pages -> deltas (median ratio); CPU time and bytes to one follower are per operation');
  for (const kind of kinds) await measure(kind, folder);
} finally {
  rmSync(folder, { recursive: true, force: true });
}
