/** Lists the events that the members have logged: elections, membership changes, snapshots and slow statements. */

import { mayAdminister } from './access.ts';
import { h, type Child } from './dom.ts';
import { recentActivity, type MemberEvent } from './watch.ts';
import { bytes, formatTime, duration, capitalize } from './words.ts';
import type { Status } from './responses.ts';
import type { Page } from './section.ts';

const LATEST_COUNT = 5;
/** Messages so frequent that they would hide the others. Consecutive ones are collapsed. */
const FREQUENT_MESSAGES = ['a slow statement', 'snapshot taken'];
const MAX_EVENTS = 200;

/** The roles, in the order of their numbers in the client protocol. */
const ROLES = ['voter', 'standby', 'spare'];

/** The log fields that this module reads. Each message has only some of them. */
interface Fields {
  readonly kind: string;
  readonly id: string;
  /** A number in a client's request, and a word in `role changed`. */
  readonly role?: number | string;
  readonly address: string;
  readonly location: string;
  readonly peer: string;
  readonly leader: string;
  readonly term: number;
  readonly reason?: string;
  readonly bytes: number;
  readonly ms: number;
  readonly database?: string;
  readonly sql: string;
  readonly servers: readonly string[];
}

/** Returns the address of a member id. */
type NameOf = (id: string) => string;
type ShownEvent = MemberEvent & { readonly text: Child };

const fieldsOf = ({ fields }: MemberEvent): Fields => fields as unknown as Fields;

/** Describes a client's request to change the cluster. */
function describeChange({ kind, id, role = 0, address, location }: Fields, nameOf: NameOf): string {
  switch (kind) {
    case 'found':
      return 'bootstrapped the cluster';
    case 'add':
      return `asked the leader to add ${address}`;
    case 'assign':
      return `asked the leader to make ${nameOf(id)} a ${ROLES[Number(role)]}`;
    case 'remove':
      return `asked the leader to remove ${nameOf(id)}`;
    case 'transfer':
      return id === '0' ? 'requested a leadership transfer' : `requested a leadership transfer to ${nameOf(id)}`;
    case 'witness':
      return location === '' ? 'asked to turn the witness off' : `asked to use the witness ${location}`;
    case 'rights':
      return 'requested a change to client permissions, quotas or frozen databases';
    default:
      return `sent ${kind.toUpperCase()}`;
  }
}

/** Formatters for log messages and their fields. A formatter returns undefined to hide the message. */
const FORMATTERS: Readonly<Record<string, (fields: Fields, address: string, nameOf: NameOf) => Child>> = {
  'role changed': ({ role, term, reason }, address) => {
    if (role === 'leader') return `${address} became the leader in term ${term}`;
    return reason === undefined ? undefined : `${address} is no longer the leader: ${reason}`;
  },
  'the leader is gone: another one is elected': ({ leader }) => `The leader ${leader} is down`,
  'snapshot taken': ({ bytes: size, ms }) => `A snapshot of ${bytes(size)} was taken in ${duration(ms)}`,
  'a slow statement': ({ ms, database, sql }) => [
    `A statement in ${database ?? 'a database'} took ${duration(ms)}: `,
    h('code', {}, sql),
  ],
  'a client changes the cluster': (fields, _, nameOf) => `A client at ${fields.peer} ${describeChange(fields, nameOf)}`,
  'configuration changed': ({ servers }) =>
    `The members are ${servers.map(server => server.replace(/^\d+ /, '')).join(', ')}`,
};

function formatEvent(event: MemberEvent, nameOf: NameOf): Child {
  const { message, address } = event;
  const fields = fieldsOf(event);
  const formatter = FORMATTERS[message];
  if (formatter !== undefined) return formatter(fields, address, nameOf);
  // The leader logs a member as "id address". Show only the address.
  const [, member] = /^\d+ (\S+)$/.exec(fields.peer) ?? [];
  if (member !== undefined && message.startsWith('a member '))
    return message.replace('a member', member).replace('is gone', 'is down');
  const details = Object.entries(fields).map(
    ([name, value]) => `${name} ${typeof value === 'object' ? JSON.stringify(value) : String(value)}`,
  );
  return [capitalize(message), details.length > 0 && h('small', {}, details.join(', '))];
}

/** Whether the previous membership event reports the same members. Every member logs each change. */
function isRepeated({ message, fields }: MemberEvent, position: number, events: readonly MemberEvent[]): boolean {
  if (message !== 'configuration changed') return false;
  const previous = events.slice(position + 1).find(other => other.message === message);
  return JSON.stringify(previous?.fields) === JSON.stringify(fields);
}

/** Returns the times of elections. */
export const electionTimes = (events: readonly MemberEvent[]): number[] =>
  events.filter(({ message, fields }) => message === 'role changed' && fields['role'] === 'leader').map(({ at }) => at);

/** Returns a function that maps a member id to its address, based on the membership changes in `events`. */
function addressLookup(events: readonly MemberEvent[]): NameOf {
  const servers = events.flatMap(event => (event.message === 'configuration changed' ? fieldsOf(event).servers : []));
  const names = new Map(servers.map(server => server.split(' ') as [string, string]));
  return id => names.get(id) ?? `member ${id}`;
}

/** Collapses consecutive frequent messages of the same kind into one item. */
function collapseFrequent(items: readonly ShownEvent[]): (ShownEvent & { more: number })[] {
  const result: (ShownEvent & { more: number })[] = [];
  for (const item of items) {
    const last = result.at(-1);
    if (FREQUENT_MESSAGES.includes(item.message) && last?.message === item.message) last.more++;
    else result.push({ ...item, more: 0 });
  }
  return result;
}

export function eventList(events: readonly MemberEvent[], limit = MAX_EVENTS): HTMLElement {
  if (!mayAdminister()) return h('p.quiet', {}, 'Only administrators may read the events.');
  const nameOf = addressLookup(events);
  const shown = events
    .filter((event, position) => !isRepeated(event, position, events))
    .map(event => ({ ...event, text: formatEvent(event, nameOf) }))
    .filter(({ text }) => text !== undefined);
  const items = collapseFrequent(shown).slice(0, limit);
  if (items.length === 0) return h('p.quiet', {}, 'No events have been received from the members.');
  return h(
    'ol.log',
    {},
    ...items.map(({ at, level, text, address, more }) =>
      h(
        `li.${level}`,
        {},
        h('time', { datetime: new Date(at).toISOString() }, formatTime(at)),
        h('p', {}, text, more > 0 && h('small', {}, `and ${more} more of this kind`)),
        h('span.quiet', {}, address),
      ),
    ),
  );
}

/** Returns the latest events for the home page, without routine snapshots. */
export function latestEvents(status: Status, page: Page): HTMLElement | undefined {
  const events = recentActivity(status, page).events.filter(({ message }) => message !== 'snapshot taken');
  if (events.length === 0) return undefined;
  return h(
    'section.events',
    { 'aria-label': 'Latest events' },
    h('h2', {}, 'Events'),
    eventList(events, LATEST_COUNT),
    h('p', {}, h('a', { href: '#rates' }, 'All events and metrics for the last hour')),
  );
}
