/**
 * An application whose callers each make one call after another: `application-load.js ADDRESS ROOT` uses the client of
 * the build in ROOT, and `application-load.js ADDRESS` uses PostgreSQL, with the password in PGPASSWORD. It creates its
 * tables, then answers each `ApplicationRequest`. A failed call ends the process.
 */

import { onDqlite, onPostgres, verify, type ApplicationWorkload } from './applications.ts';
import { answerRequests } from './load-process.ts';
import { percentile } from './tables.ts';
import type { Limit } from './plan.ts';
import { TPCB_ROWS } from './tpcb.ts';
import { ROWS } from './workloads.ts';

export interface ApplicationRequest extends Limit {
  readonly workload: ApplicationWorkload;
  readonly callers: number;
  /** Afterwards, checks that the database holds what all calls so far have written. */
  readonly verify?: boolean;
}

export interface Turn {
  readonly calls: number;
  /** Calls per second, until the last one has returned. */
  readonly rate: number;
  /** Latencies in microseconds. */
  readonly p50: number;
  readonly p99: number;
}

const [address = '', root] = process.argv.slice(2);
const application = root === undefined ? onPostgres(address, process.env['PGPASSWORD']) : await onDqlite(address, root);
const acknowledged: Partial<Record<ApplicationWorkload, number>> = {};

async function load(request: ApplicationRequest, isOver = (): boolean => false): Promise<Turn> {
  const { workload, callers, seconds = Infinity, calls = Infinity } = request;
  const work = application.run[workload];
  const startMs = performance.now();
  const endMs = startMs + seconds * 1000;
  const latencies: number[] = [];
  let begun = 0;
  const call = async (caller: number): Promise<void> => {
    for (let begunMs = performance.now(); begunMs < endMs && begun++ < calls && !isOver();) {
      // No two callers share a row, because READ COMMITTED would lose one of their updates.
      await work(1 + caller + callers * Math.floor(Math.random() * Math.floor(ROWS / callers)));
      const doneMs = performance.now();
      latencies.push(doneMs - begunMs);
      begunMs = doneMs;
    }
  };
  await Promise.all(Array.from({ length: callers }, (_, caller) => call(caller)));
  const rate = (latencies.length * 1000) / (performance.now() - startMs);
  acknowledged[workload] = (acknowledged[workload] ?? 0) + latencies.length;
  const sorted = latencies.sort((a, b) => a - b);
  return { calls: sorted.length, rate, p50: percentile(sorted, 0.5), p99: percentile(sorted, 0.99) };
}

/** Measures one reader, while the request's callers run default transactions. */
async function readBesideWriters(request: ApplicationRequest): Promise<Turn> {
  let isOver = false;
  const writing = load({ workload: 'default', callers: request.callers }, () => isOver);
  const reading = load({ ...request, callers: 1 }).finally(() => (isOver = true));
  return (await Promise.all([reading, writing]))[0];
}

let hasAccounts = false;
await application.setUp();
await answerRequests(async (request: ApplicationRequest) => {
  if (request.workload.startsWith('tpcb') && !hasAccounts) {
    for (const sql of [...TPCB_ROWS, 'ANALYZE']) await application.exec(sql);
    hasAccounts = true;
  }
  const turn = await (request.workload === 'beside' ? readBesideWriters(request) : load(request));
  if (request.verify === true) await verify(application, acknowledged);
  return turn;
});
await application.close();
