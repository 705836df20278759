/** Shows and polls one section of the console. */

import { backup } from './backup.ts';
import { expireSchema } from './database.ts';
import { databaseList } from './databases.ts';
import { banner, h, render } from './dom.ts';
import { historyPage } from './history.ts';
import { isOtherObject, linkTo, readLink } from './link.ts';
import { members } from './members.ts';
import { hasToken, ResponseError, setToken } from './node.ts';
import { metricsPage } from './rates.ts';
import { activityPage } from './running.ts';
import { sql } from './sql.ts';
import { statements } from './statements.ts';
import { tables } from './tables.ts';
import { capitalize } from './words.ts';
import type { Page, Section } from './section.ts';

const SECTIONS: Readonly<Record<string, Section<unknown>>> = {
  members,
  running: activityPage,
  rates: metricsPage,
  statements,
  databases: databaseList,
  tables,
  sql,
  history: historyPage,
  backup,
};

/** The retry delay for sections that do not poll. */
const RETRY_MS = 2000;

const view = document.querySelector('#view')!;
const connectionStatus = document.querySelector('#link')!;
let timer: ReturnType<typeof setTimeout> | undefined;
/** Counts navigations and reloads, so that a late response does not replace a newer one. */
let generation = 0;
/** The latest response for the current section. */
let sectionData: unknown;

/** The section that `sectionData` belongs to. `location.hash` can be ahead of it until `hashchange` fires. */
let currentSection: Section<unknown>;
/** The value of `location.hash` that `currentSection` belongs to. */
let hash: string;

function renderNavigation(): void {
  const items = Object.entries(SECTIONS).map(([key, section]) =>
    h('a', { href: `#${key}`, 'aria-current': section === currentSection && 'page' }, section.name),
  );
  render(document.querySelector('#parts')!, ...items);
}

const page: Page = { refresh: reload, redraw };

function reload(): void {
  generation++;
  void refresh();
}

function redraw(): void {
  if (sectionData === undefined || document.hidden) return;
  render(view, ...currentSection.view(sectionData, page));
  const title = view.querySelector('h1')?.textContent ?? currentSection.name;
  document.title = `${title} · dqlite-node`;
  updateLink();
}

function updateLink(): void {
  if (currentSection.link === undefined || location.hash !== hash) return;
  const next = linkTo(readLink(hash).page, currentSection.link());
  if (next === hash) return;
  history[isOtherObject(hash, next) ? 'pushState' : 'replaceState'](null, '', next);
  ({ hash } = location);
}

async function refresh(): Promise<void> {
  clearTimeout(timer);
  // A hidden tab must not keep a change feed open.
  if (document.hidden) return tables.leave!();
  const startGeneration = generation;
  const section = currentSection;
  let retryMs: number | undefined;
  try {
    const latest = await section.load();
    if (startGeneration !== generation) return;
    sectionData = latest;
    redraw();
    setConnectionStatus(true);
  } catch (error) {
    if (startGeneration !== generation) return;
    if (!(error instanceof ResponseError)) showNoResponse();
    else if (error.status === 401) return askForToken();
    else showError(error);
    retryMs = RETRY_MS;
  }
  const nextMs = section.pollMs?.(sectionData) ?? retryMs;
  clearTimeout(timer);
  if (nextMs !== undefined) timer = setTimeout(refresh, nextMs);
}

function setConnectionStatus(isLive: boolean, problem = ''): void {
  document.body.classList.toggle('stale', !isLive);
  render(connectionStatus, h(`span.light.${isLive ? 'good' : 'bad'}`), isLive ? location.host : problem);
}

function showNoResponse(): void {
  setConnectionStatus(false, 'This node is not responding. Retrying …');
  if (sectionData !== undefined) return;
  render(view, banner('bad', 'No response', 'This node is down or unreachable. The page retries every 2 seconds.'));
}

function showError({ status, message }: ResponseError): void {
  sectionData = undefined;
  const title = status === 403 ? 'Access denied' : 'This page is unavailable';
  render(view, banner('warn', title, `${capitalize(message)}.`));
  setConnectionStatus(true);
}

function askForToken(): void {
  sectionData = undefined;
  const submitToken = (event: SubmitEvent & { readonly target: HTMLFormElement }): void => {
    event.preventDefault();
    setToken((new FormData(event.target).get('token') as string).trim());
    void refresh();
  };
  render(
    view,
    h(
      'form.token',
      { onsubmit: submitToken },
      h('h1', {}, 'Sign in'),
      h('p', {}, 'This node requires a token. Enter one from its token file.'),
      h('label', { for: 'token' }, 'Token'),
      h('input', { id: 'token', name: 'token', type: 'password', required: true, autocomplete: 'current-password' }),
      h('button', {}, 'Continue'),
      hasToken() && h('p.bad', { role: 'alert' }, 'Invalid token.'),
    ),
  );
  document.querySelector<HTMLElement>('#token')!.focus();
}

function navigate(): void {
  generation++;
  ({ hash } = location);
  const { page: name, values } = readLink(hash);
  currentSection = Object.hasOwn(SECTIONS, name) ? SECTIONS[name]! : members;
  for (const section of Object.values(SECTIONS)) section.leave?.();
  currentSection.open?.(values);
  expireSchema();
  sectionData = undefined;
  renderNavigation();
  render(view, h('p.quiet.late', {}, 'Loading …'));
  void refresh();
}

addEventListener('hashchange', navigate);
document.addEventListener('visibilitychange', refresh);
navigate();
