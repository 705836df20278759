/** Shows and polls one section of the console. */

import { updateAccess, wasSignedIn } from './access.ts';
import { backup } from './backup.ts';
import { database, expireSchema } from './database.ts';
import { databaseList } from './databases.ts';
import { banner, h, render, smallButton } from './dom.ts';
import { historyPage } from './history.ts';
import { isOtherObject, linkTo, readLink } from './link.ts';
import { members } from './members.ts';
import { clearSession, hasToken, ResponseError, setToken } from './node.ts';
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
const ACCESS_POLL_MS = 2000;
/** The buttons whose action must not be repeated by a double click. */
const SINGLE_CLICK_BUTTONS = '#run, #cancel, #save, #confirm';

const view = document.querySelector('#view')!;
const connectionStatus = document.querySelector('#link')!;
let timer: ReturnType<typeof setTimeout> | undefined;
/** Counts navigations and reloads, so that a late response does not replace a newer one. */
let generation = 0;
/** The latest response for the current section. */
let sectionData: unknown;

/** The database for which the permissions were last requested. */
let checkedDatabase: string | undefined;
let accessTimer: ReturnType<typeof setTimeout> | undefined;

/** The section that `sectionData` belongs to. `location.hash` can be ahead of it until `hashchange` fires. */
let currentSection: Section<unknown>;
/** The value of `location.hash` that `currentSection` belongs to. */
let hash: string;

function renderNavigation(): void {
  const items = Object.entries(SECTIONS).map(([key, section]) => {
    const isCurrent = section === currentSection;
    // Removing a link would move the keyboard focus of the links after it.
    const hidden = !isCurrent && wasSignedIn() && section.isOffered?.() === false;
    return h('a', { href: `#${key}`, hidden, 'aria-current': isCurrent && 'page' }, section.name);
  });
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
  if (checkedDatabase !== database) void checkAccess();
}

/** Polls the user's permissions. If some are lost, it loads the page again, which drops all data that the page holds. */
async function checkAccess(): Promise<void> {
  checkedDatabase = database;
  const outcome = await updateAccess(database).catch((error: unknown) =>
    error instanceof ResponseError && error.status === 401 && wasSignedIn() ? 'lost' : 'same',
  );
  if (outcome === 'lost') return leaveSession(true);
  if (outcome === 'changed') {
    renderNavigation();
    redraw();
  }
  clearTimeout(accessTimer);
  if (wasSignedIn() || sectionData !== undefined) accessTimer = setTimeout(checkAccess, ACCESS_POLL_MS);
}

/** Removes all data from the tab, and loads the page again. The removal cannot wait for that, because the node may hang. */
function leaveSession(keepsToken: boolean): void {
  generation++;
  sectionData = undefined;
  clearSession(keepsToken);
  document.title = 'dqlite-node';
  document.body.replaceChildren();
  // The link's parameters can contain SQL.
  history.replaceState(null, '', keepsToken ? linkTo(readLink(hash).page) : location.pathname);
  location.reload();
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
    const [latest] = await Promise.all([section.load(), wasSignedIn() || checkAccess()]);
    if (startGeneration !== generation) return;
    sectionData = latest;
    redraw();
    setConnectionStatus(true);
  } catch (error) {
    if (startGeneration !== generation) return;
    if (!(error instanceof ResponseError)) showNoResponse();
    else if (error.status === 401) return wasSignedIn() ? leaveSession(true) : askForToken(hasToken());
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
  render(document.querySelector('#account')!, hasToken() && smallButton('Sign out', () => leaveSession(false)));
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

function askForToken(wasInvalid: boolean): void {
  sectionData = undefined;
  const submitToken = (event: SubmitEvent & { readonly target: HTMLFormElement }): void => {
    event.preventDefault();
    const token = (new FormData(event.target).get('token') as string).trim();
    // A browser refuses to send other characters in a header.
    if (!/^[ -~]+$/.test(token)) return askForToken(true);
    clearSession(false);
    setToken(token);
    render(view, h('p.quiet', {}, 'Signing in …'));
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
      wasInvalid && h('p.bad', { role: 'alert' }, 'Invalid token.'),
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

/** Keeps a double click or a held key from running a statement twice. */
function ignoreRepetition(event: MouseEvent | KeyboardEvent): void {
  const isOnButton = (event.target as Element).closest(SINGLE_CLICK_BUTTONS) !== null;
  const isRepeated =
    event instanceof KeyboardEvent
      ? event.repeat && event.key === 'Enter' && (isOnButton || event.ctrlKey || event.metaKey)
      : event.detail > 1 && isOnButton;
  if (!isRepeated) return;
  event.preventDefault();
  event.stopPropagation();
}

addEventListener('click', ignoreRepetition, { capture: true });
addEventListener('keydown', ignoreRepetition, { capture: true });
addEventListener('hashchange', navigate);
document.addEventListener('visibilitychange', refresh);
navigate();
