/** A panel of the members page: where the applications under `dqlite-node run` are running. */

import { confirm } from './dialog.js';
import { h, smallButton } from './dom.js';
import { ask } from './node.js';
import { sentence } from './words.js';

const TONES = { running: 'good', starting: 'warn', stopping: 'warn', backoff: 'bad' };

/** Returns one section for each application. */
export const applications = (status, page) => (status.applications ?? []).map(application => panel(application, page));

function panel(application, page) {
  const title = `Application ${application.name}`;
  return h(
    'section.work',
    { 'aria-label': title },
    h('h2', {}, title),
    h('ul', {}, ...application.machines.map(machine => h('li', {}, card(machine, application, page)))),
  );
}

function card({ address, state, listen, failure, version, concerns = [] }, { name, isEverywhere, movingTo }, page) {
  const mayMove = !isEverywhere && state === 'standby' && movingTo === undefined;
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
      ? failure !== undefined && h('p.quiet', {}, `Last failure: ${sentence(failure)}.`)
      : h('p.quiet', {}, `${sentence(obstacle)}.`),
    mayMove &&
      h(
        'p.actions',
        {},
        smallButton('Move here …', () => move(name, address, page)),
      ),
  );
}

function move(name, address, page) {
  confirm({
    title: `Move ${name} to ${address}?`,
    content: [
      h('p', {}, 'The application restarts. Open connections are closed, and new ones wait until it is running.'),
    ],
    action: 'Move',
    perform: async () => {
      await ask('applications', { name, move: address });
      page.refresh();
      return `${name} is moving to ${address}.`;
    },
  });
}
