/** Polls the metrics and log events of the last hour. Each member keeps its own, and this node fetches them from the others. */

import { mayAdminister } from './access.ts';
import { fetchJson } from './node.ts';
import type { LoggedEvent, Member, MetricRows, Status } from './responses.ts';
import type { Page } from './section.ts';

const POLL_MS = 4000;
const REQUEST_TIMEOUT_MS = 3000;
export const HOUR_MS = 3_600_000;

export type MemberHistory = MetricRows & { readonly address: string };
export type MemberEvent = LoggedEvent & { readonly node: string; readonly address: string };

interface RecentActivity {
  readonly histories: readonly MemberHistory[];
  readonly events: readonly MemberEvent[];
}

/** The metric history of each member, keyed by member id: column names, and one row per 10 s. */
const histories = new Map<string, MetricRows>();
/** The log events of all members, newest first. */
let events: MemberEvent[] = [];
let lastPollMs = -Infinity;

/** Returns the cached metrics and events, and polls for new ones. The page is redrawn when they arrive. */
export function recentActivity({ members }: Status, page: Page): RecentActivity {
  const nowMs = performance.now();
  if (nowMs - lastPollMs >= POLL_MS) {
    lastPollMs = nowMs;
    const reachable = members.filter(({ hasAnswered }) => hasAnswered);
    void Promise.all(reachable.map(pollMember)).then(() => page.redraw());
  }
  const known = members.flatMap(({ id, address }) => {
    const history = histories.get(id);
    return history === undefined ? [] : { address, ...history };
  });
  return { histories: known.toSorted((a, b) => (a.address < b.address ? -1 : 1)), events };
}

async function pollMember({ id, address }: Member): Promise<void> {
  const old = histories.get(id)?.rows ?? [];
  const since = events.find(event => event.node === id)?.at ?? 0;
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  // Ignore errors: the member may be down.
  const [metrics, messages] = await Promise.all([
    fetchJson<MetricRows>(`history?node=${id}&after=${old.at(-1)?.[0] ?? 0}`, undefined, signal).catch(() => undefined),
    mayAdminister()
      ? fetchJson<LoggedEvent[]>(`events?node=${id}&after=${since}`, undefined, signal).catch(() => [])
      : [],
  ]);
  if (metrics !== undefined) {
    const rows = [...old, ...metrics.rows].filter(([at]) => at > Date.now() - HOUR_MS);
    histories.set(id, { columns: metrics.columns, rows });
  }
  if (messages.length === 0) return;
  const named = messages.map(message => ({ ...message, node: id, address }));
  events = [...events, ...named].toSorted((a, b) => b.at - a.at);
}
