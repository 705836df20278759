/** Shows on the home page why writes are blocked, so that an operator does not have to search for the cause. */

import { mayAdminister } from './access.ts';
import { h } from './dom.ts';
import { fetchJson } from './node.ts';
import { clientCard } from './running.ts';
import { memberSeries } from './series.ts';
import { recentActivity } from './watch.ts';
import { counted, duration, capitalize } from './words.ts';
import type { Activity, Status } from './responses.ts';
import type { Page } from './section.ts';

const POLL_MS = 1500;
/** A disk is slow if its p99 write latency exceeds this in `SLOW_DISK_SAMPLES` consecutive samples (30 s). */
const SLOW_DISK_MS = 100;
const SLOW_DISK_SAMPLES = 3;
/** Only writes that run longer than this are shown. Shorter ones would make the home page flicker. */
const LONG_WRITE_MS = 2000;

let locks: Activity['locks'] = [];
let clients: Activity['clients'] = [];
let lastPollMs = -Infinity;

/** Returns a warning if writes are blocked. The check requires a leader and administrator permissions. */
export function blockedWrites({ leader }: Status, page: Page): HTMLElement | undefined {
  if (leader === undefined || !mayAdminister()) [locks, clients] = [[], []];
  else if (performance.now() - lastPollMs >= POLL_MS) void pollActivity(page);
  const held = locks.filter(lock => lock.waiting > 0 && lock.holder !== undefined);
  if (held.length === 0) return undefined;
  const count = held.reduce((sum, lock) => sum + lock.waiting, 0);
  return h(
    'section.headline.warn',
    { 'aria-label': 'Blocked writes' },
    h('h2', {}, `${counted(count, 'write')} ${count === 1 ? 'is' : 'are'} blocked by another client`),
    h(
      'ul.lead',
      {},
      ...held.map(({ database, holder }) => h('li', {}, h('strong', {}, database), `: ${capitalize(holder!)}.`)),
    ),
    h('p.actions', {}, h('a.button', { href: '#running' }, 'Show the blocking client')),
  );
}

/** Returns a panel with the progress of long writes, such as VACUUM. It uses the data that `blockedWrites` polls. */
export function longWrites(page: Page): HTMLElement | undefined {
  const long = clients.filter(({ progress, runsForMs = 0 }) => progress !== undefined && runsForMs > LONG_WRITE_MS);
  if (long.length === 0) return undefined;
  return h(
    'section.work',
    { 'aria-label': 'Long-running writes' },
    h('h2', {}, 'Long-running writes'),
    h('ul', {}, ...long.map(client => h('li', {}, clientCard(client, page)))),
  );
}

async function pollActivity(page: Page): Promise<void> {
  lastPollMs = performance.now();
  const answer = await fetchJson<Activity>('running', undefined, AbortSignal.timeout(POLL_MS)).catch(() => ({
    locks: [],
    clients: [],
  }));
  ({ locks, clients } = answer);
  page.redraw();
}

/** Returns a warning for each slow disk. */
export function slowDisks(status: Status, page: Page): string[] {
  return recentActivity(status, page).histories.flatMap(history => {
    const last = memberSeries(history, 'logWriteMs99').slice(-SLOW_DISK_SAMPLES);
    const isSlow = last.length === SLOW_DISK_SAMPLES && last.every(([, ms]) => ms > SLOW_DISK_MS);
    return isSlow ? `The disk on ${history.address} is slow: writes take up to ${duration(last.at(-1)![1])}` : [];
  });
}
