/** Polls the metrics and log events of the last hour. Each member keeps its own, and this node fetches them from the others. */

import { ask } from './node.js';

const EVERY_MS = 4000;
const DEADLINE_MS = 3000;
export const HOUR_MS = 3_600_000;

/** The metric history of each member, keyed by member id: column names, and one row per 10 s. */
const histories = new Map();
/** The log events of all members, newest first. */
let events = [];
let askedMs = -Infinity;

/** Returns the cached metrics and events, and polls for new ones. The page is redrawn when they arrive. */
export function recent({ members }, page) {
  const nowMs = performance.now();
  if (nowMs - askedMs >= EVERY_MS) {
    askedMs = nowMs;
    const present = members.filter(({ hasAnswered }) => hasAnswered);
    void Promise.all(present.map(learn)).then(() => page.redraw());
  }
  const known = members.flatMap(({ id, address }) => {
    const history = histories.get(id);
    return history === undefined ? [] : { address, ...history };
  });
  return { histories: known.toSorted((a, b) => (a.address < b.address ? -1 : 1)), events };
}

async function learn({ id, address }) {
  const old = histories.get(id)?.rows ?? [];
  const since = events.find(event => event.node === id)?.at ?? 0;
  const signal = AbortSignal.timeout(DEADLINE_MS);
  // Ignore errors: the member may be down, or the user may not be allowed to read its log.
  const [figures, messages] = await Promise.all([
    ask(`history?node=${id}&after=${old.at(-1)?.[0] ?? 0}`, undefined, signal).catch(() => undefined),
    ask(`events?node=${id}&after=${since}`, undefined, signal).catch(() => []),
  ]);
  if (figures !== undefined) {
    const rows = [...old, ...figures.rows].filter(([at]) => at > Date.now() - HOUR_MS);
    histories.set(id, { columns: figures.columns, rows });
  }
  if (messages.length === 0) return;
  const named = messages.map(message => ({ ...message, node: id, address }));
  events = [...events, ...named].toSorted((a, b) => b.at - a.at);
}
