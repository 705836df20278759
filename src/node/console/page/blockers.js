/** Shows on the home page why writes are blocked, so that an operator does not have to search for the cause. */

import { h } from './dom.js';
import { ask } from './node.js';
import { card } from './running.js';
import { ofMember } from './series.js';
import { recent } from './watch.js';
import { counted, duration, sentence } from './words.js';

const EVERY_MS = 1500;
/** A disk is slow if its p99 write latency has exceeded this for 30 s. */
const SLOW_MS = 100;
const SLOW_STEPS = 3;
/** Only writes that run longer than this are shown. Shorter ones would make the home page flicker. */
const LONG_MS = 2000;

let locks = [];
let clients = [];
let askedMs = -Infinity;

/** Returns a warning if writes are blocked. The check requires a leader and administrator permissions. */
export function waiting({ leader }, page) {
  if (leader === undefined) [locks, clients] = [[], []];
  else if (performance.now() - askedMs >= EVERY_MS) void look(page);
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
      ...held.map(({ database, holder }) => h('li', {}, h('strong', {}, database), `: ${sentence(holder)}.`)),
    ),
    h('p.actions', {}, h('a.button', { href: '#running' }, 'Show the blocking client')),
  );
}

/** Returns a panel with the progress of long writes, such as VACUUM. It uses the data that `blockedWrites` polls. */
export function longWrites(page) {
  const long = clients.filter(({ progress, runsForMs }) => progress !== undefined && runsForMs > LONG_MS);
  if (long.length === 0) return undefined;
  return h(
    'section.work',
    { 'aria-label': 'Long-running writes' },
    h('h2', {}, 'Long-running writes'),
    h('ul', {}, ...long.map(client => h('li', {}, card(client, page)))),
  );
}

async function look(page) {
  askedMs = performance.now();
  const answer = await ask('running', undefined, AbortSignal.timeout(EVERY_MS)).catch(() => ({}));
  ({ locks = [], clients = [] } = answer);
  page.redraw();
}

/** Returns a warning for each slow disk. */
export function slowDisks(status, page) {
  return recent(status, page).histories.flatMap(history => {
    const last = ofMember(history, 'logWriteMs99').slice(-SLOW_STEPS);
    const isSlow = last.length === SLOW_STEPS && last.every(([, ms]) => ms > SLOW_MS);
    return isSlow ? `The disk on ${history.address} is slow: writes take up to ${duration(last.at(-1)[1])}` : [];
  });
}
