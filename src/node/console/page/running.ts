/** The activity page: lists the transactions and statements on the leader, and lets the user terminate them. */

import { mayAdminister } from './access.ts';
import { confirm } from './dialog.ts';
import { h, smallButton, type Child } from './dom.ts';
import { fetchJson, ResponseError } from './node.ts';
import { progressBar } from './progress.ts';
import { counted, duration, capitalize } from './words.ts';
import type { Activity, ClientActivity } from './responses.ts';
import type { Page, Section } from './section.ts';

export const activityPage: Section<Activity> = {
  name: 'Activity',
  isOffered: mayAdminister,
  load: () => fetchJson('running'),
  pollMs: () => 1000,
  view,
};

function view({ locks, clients }: Activity, page: Page): Child[] {
  const waiting = locks.reduce((sum, lock) => sum + lock.waiting, 0);
  const held = locks.filter(({ holder }) => holder !== undefined);
  return [
    h(
      `section.headline.${waiting > 0 ? 'warn' : 'good'}`,
      { 'aria-label': 'Blocked writes' },
      h('h1', {}, waiting > 0 ? counted(waiting, 'blocked write') : 'No blocked writes'),
      h(
        'p.lead',
        {},
        waiting > 0 ? 'Each database has one writer at a time.' : 'No client is waiting for a write lock.',
      ),
      held.length > 0 &&
        h('ul.problems', {}, ...held.map(lock => h('li', {}, h('strong', {}, lock.database), `: ${lockText(lock)}`))),
    ),
    h(
      'section.work',
      { 'aria-label': 'Transactions and long-running statements' },
      h('h2', {}, 'Open transactions and long-running statements'),
      clients.length === 0
        ? h('p.quiet', {}, 'None. Statements that take less than 0.1 s are not listed.')
        : h('ul', {}, ...lockHoldersFirst(clients).map(client => h('li', {}, clientCard(client, page)))),
    ),
  ];
}

/** Sorts the clients so that those with a write lock come first. */
const lockHoldersFirst = (clients: readonly ClientActivity[]): ClientActivity[] =>
  clients.toSorted((a, b) => Number(b.holdsLock) - Number(a.holdsLock));

const lockText = ({ holder, waiting }: Activity['locks'][number]): string =>
  `${capitalize(holder!)}${waiting > 0 ? `, and ${counted(waiting, 'write')} ${waiting === 1 ? 'is' : 'are'} waiting for it` : ''}.`;

const clientLabel = ({ client }: ClientActivity): string =>
  client === undefined ? 'An HTTP client' : `The client at ${client}`;

export function clientCard(activity: ClientActivity, page: Page): HTMLElement {
  const { database, sql, runsForMs, transactionForMs, holdsLock, waitsForLock, isCommitting } = activity;
  const times = [
    transactionForMs !== undefined && `in a transaction for ${duration(transactionForMs)}`,
    runsForMs !== undefined && `${waitsForLock ? 'waiting for the write lock' : 'running'} for ${duration(runsForMs)}`,
  ].filter(Boolean);
  return h(
    `article.member${holdsLock ? '.leader' : ''}`,
    {},
    h('h3', {}, clientLabel(activity), h('span.quiet', {}, ` in ${database}`)),
    h('p.state', {}, holdsLock && h('span.badge.warn', {}, 'holds the write lock'), capitalize(times.join(', '))),
    sql === undefined ? h('p.quiet', {}, 'The client is idle.') : h('pre', { tabindex: '0' }, sql),
    progressBar(activity),
    !isCommitting &&
      h(
        'p.actions',
        {},
        smallButton('Terminate …', () => confirmTerminate(activity, page)),
      ),
  );
}

function confirmTerminate(activity: ClientActivity, page: Page): void {
  const isTransaction = activity.transactionForMs !== undefined;
  confirm({
    title: isTransaction ? 'Terminate this transaction?' : 'Terminate this statement?',
    content: [
      h(
        'p',
        {},
        `${clientLabel(activity)} will get an error${isTransaction ? ', and its transaction will be rolled back' : ''}.`,
        activity.progress !== undefined && ' The unfinished work is discarded, and leaves no changes.',
      ),
      activity.sql !== undefined && h('pre', { tabindex: '0' }, activity.sql),
    ],
    action: 'Terminate',
    isDanger: true,
    perform: async () => {
      // A 404 means that the statement or transaction has already finished.
      const isEnded = await fetchJson('running', { end: activity.id }).then(
        () => true,
        (error: unknown) => {
          if (error instanceof ResponseError && error.status === 404) return false;
          throw error;
        },
      );
      page.refresh();
      return isEnded ? 'Terminated.' : 'The statement or transaction had already finished.';
    },
  });
}
