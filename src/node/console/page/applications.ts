/** The panels on the members page that show where each application under `dqlite-node run` is running. */

import { mayAdminister } from './access.ts';
import { confirm } from './dialog.ts';
import { h, smallButton } from './dom.ts';
import { fetchJson } from './node.ts';
import { capitalize } from './words.ts';
import type { ApplicationStatus, Status } from './responses.ts';
import type { Page } from './section.ts';

const TONES: Readonly<Record<string, string>> = { running: 'good', starting: 'warn', stopping: 'warn', backoff: 'bad' };

/** Returns one section for each application. */
export const applicationPanels = (status: Status, page: Page): HTMLElement[] =>
  (status.applications ?? []).map(application => applicationPanel(application, page));

function applicationPanel(application: ApplicationStatus, page: Page): HTMLElement {
  const title = `Application ${application.name}`;
  return h(
    'section.work',
    { 'aria-label': title },
    h('h2', {}, title),
    h('ul', {}, ...application.machines.map(machine => h('li', {}, machineCard(machine, application, page)))),
  );
}

function machineCard(
  { address, state, listen, failure, version, concerns = [] }: ApplicationStatus['machines'][number],
  { name, isEverywhere, movingTo }: ApplicationStatus,
  page: Page,
): HTMLElement {
  const mayMove = mayAdminister() && !isEverywhere && state === 'standby' && movingTo === undefined;
  // Show only the start of the message, because the summary at the top of the page has the full text.
  const obstacle = concerns.find(({ severity }) => severity === 'obstacle')?.message.split(': ', 1)[0];
  return h(
    `article.member${state === 'running' ? '.leader' : ''}`,
    {},
    h('h3', {}, address),
    h(
      'p.state',
      {},
      h(`span.badge.${TONES[state] ?? 'plain'}`, {}, state),
      listen !== undefined && `Listens on ${listen}`,
    ),
    version !== undefined && h('p.quiet', {}, `Version: ${version}`),
    obstacle === undefined
      ? failure !== undefined && h('p.quiet', {}, `Last failure: ${capitalize(failure)}.`)
      : h('p.quiet', {}, `${capitalize(obstacle)}.`),
    mayMove &&
      h(
        'p.actions',
        {},
        smallButton('Move here …', () => confirmMove(name, address, page)),
      ),
  );
}

function confirmMove(name: string, address: string, page: Page): void {
  confirm({
    title: `Move ${name} to ${address}?`,
    content: [
      h('p', {}, 'The application restarts. Open connections are closed, and new ones wait until it is running.'),
    ],
    action: 'Move',
    perform: async () => {
      await fetchJson('applications', { name, move: address });
      page.refresh();
      return `${name} is moving to ${address}.`;
    },
  });
}
