/** Shows and polls one section of the console. A section with `open` and `link` methods keeps its state in the URL. */

import { backup } from './backup.js';
import { expireSchema } from './database.js';
import { databaseList } from './databases.js';
import { banner, h, render } from './dom.js';
import { historyPage } from './history.js';
import { isOtherObject, linkTo, readLink } from './link.js';
import { members } from './members.js';
import { hasToken, ResponseError, setToken } from './node.js';
import { metricsPage } from './rates.js';
import { activityPage } from './running.js';
import { sql } from './sql.js';
import { statements } from './statements.js';
import { tables } from './tables.js';
import { capitalize } from './words.js';

const SECTIONS = {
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

const view = document.querySelector('#view');
const connectionStatus = document.querySelector('#link');
let timer;
/** Counts navigations and reloads, so that a late response does not replace a newer one. */
let generation = 0;
/** The latest response for the current section. */
let sectionData;

/** The section that `sectionData` belongs to. `location.hash` can be ahead of it until `hashchange` fires. */
let currentSection;
/** The value of `location.hash` that `currentSection` belongs to. */
let hash;

function renderNavigation() {
  const items = Object.entries(SECTIONS).map(([key, section]) =>
    h('a', { href: `#${key}`, 'aria-current': section === currentSection && 'page' }, section.name),
  );
  render(document.querySelector('#parts'), ...items);
}

/** The callbacks that a section can use after a user action. */
const page = { refresh: reload, redraw };

function reload() {
  generation++;
  void refresh();
}

function redraw() {
  if (sectionData === undefined || document.hidden) return;
  render(view, ...currentSection.view(sectionData, page));
  const title = view.querySelector('h1')?.textContent ?? currentSection.name;
  document.title = `${title} · dqlite-node`;
  updateLink();
}

function updateLink() {
  if (currentSection.link === undefined || location.hash !== hash) return;
  const next = linkTo(readLink(hash).page, currentSection.link());
  if (next === hash) return;
  history[isOtherObject(hash, next) ? 'pushState' : 'replaceState'](null, '', next);
  ({ hash } = location);
}

async function refresh() {
  clearTimeout(timer);
  // A hidden tab must not keep a change feed open.
  if (document.hidden) return tables.leave();
  const startGeneration = generation;
  const section = currentSection;
  let retryMs;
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
  const nextMs = (typeof section.everyMs === 'function' ? section.everyMs(sectionData) : section.everyMs) ?? retryMs;
  clearTimeout(timer);
  if (nextMs !== undefined) timer = setTimeout(refresh, nextMs);
}

function setConnectionStatus(isLive, problem = '') {
  document.body.classList.toggle('stale', !isLive);
  render(connectionStatus, h(`span.light.${isLive ? 'good' : 'bad'}`), isLive ? location.host : problem);
}

function showNoResponse() {
  setConnectionStatus(false, 'This node is not responding. Retrying …');
  if (sectionData !== undefined) return;
  render(view, banner('bad', 'No response', 'This node is down or unreachable. The page retries every 2 seconds.'));
}

function showError({ status, message }) {
  sectionData = undefined;
  const title = status === 403 ? 'Access denied' : 'This page is unavailable';
  render(view, banner('warn', title, `${capitalize(message)}.`));
  setConnectionStatus(true);
}

function askForToken() {
  sectionData = undefined;
  const submitToken = event => {
    event.preventDefault();
    setToken(new FormData(event.target).get('token').trim());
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
  document.querySelector('#token').focus();
}

function navigate() {
  generation++;
  ({ hash } = location);
  const { page: name, values } = readLink(hash);
  currentSection = Object.hasOwn(SECTIONS, name) ? SECTIONS[name] : members;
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
