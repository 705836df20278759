/**
 * Shows one section of the console, and polls the node while the page is visible. A section with `open` and `link` takes
 * its state from the URL, and keeps the URL up to date.
 */

import { backup } from './backup.js';
import { expireSchema } from './database.js';
import { databaseList } from './databases.js';
import { banner, h, show } from './dom.js';
import { timeline } from './history.js';
import { isOtherObject, linkTo, readLink } from './link.js';
import { members } from './members.js';
import { hasToken, Refusal, setToken } from './node.js';
import { rates } from './rates.js';
import { running } from './running.js';
import { sql } from './sql.js';
import { statements } from './statements.js';
import { tables } from './tables.js';
import { sentence } from './words.js';

const PARTS = { members, running, rates, statements, databases: databaseList, tables, sql, history: timeline, backup };

/** The retry delay for sections that do not poll. */
const RETRY_MS = 2000;

const view = document.querySelector('#view');
const link = document.querySelector('#link');
let timer;
/** Counts navigations and reloads, so that a late response does not replace a newer one. */
let visit = 0;
/** The latest response for the current section. */
let answer;

/** The section that `answer` belongs to. `location.hash` changes before its event arrives. */
let current;
/** The value of `location.hash` that `current` belongs to. */
let hash;

function showParts() {
  const items = Object.entries(PARTS).map(([key, part]) =>
    h('a', { href: `#${key}`, 'aria-current': part === current && 'page' }, part.name),
  );
  show(document.querySelector('#parts'), ...items);
}

/** The callbacks that a section can use after a user action. */
const page = { refresh: reload, redraw };

function reload() {
  visit++;
  void refresh();
}

function redraw() {
  if (answer === undefined || document.hidden) return;
  show(view, ...current.view(answer, page));
  const title = view.querySelector('h1')?.textContent ?? current.name;
  document.title = `${title} · dqlite-node`;
  updateLink();
}

function updateLink() {
  if (current.link === undefined || location.hash !== hash) return;
  const next = linkTo(readLink(hash).page, current.link());
  if (next === hash) return;
  history[isOtherObject(hash, next) ? 'pushState' : 'replaceState'](null, '', next);
  ({ hash } = location);
}

async function refresh() {
  clearTimeout(timer);
  // A hidden tab must not keep a change feed open.
  if (document.hidden) return tables.leave();
  const own = visit;
  const part = current;
  let retryMs;
  try {
    const latest = await part.load();
    if (own !== visit) return;
    answer = latest;
    redraw();
    connected(true);
  } catch (error) {
    if (own !== visit) return;
    if (!(error instanceof Refusal)) silent();
    else if (error.status === 401) return askForToken();
    else refused(error);
    retryMs = RETRY_MS;
  }
  const nextMs = (typeof part.everyMs === 'function' ? part.everyMs(answer) : part.everyMs) ?? retryMs;
  clearTimeout(timer);
  if (nextMs !== undefined) timer = setTimeout(refresh, nextMs);
}

function connected(isLive, problem = '') {
  document.body.classList.toggle('stale', !isLive);
  show(link, h(`span.light.${isLive ? 'good' : 'bad'}`), isLive ? location.host : problem);
}

function silent() {
  connected(false, 'This node is not responding. Retrying …');
  if (answer !== undefined) return;
  show(view, banner('bad', 'No response', 'This node is down or unreachable. The page retries every 2 seconds.'));
}

function refused({ status, message }) {
  answer = undefined;
  const title = status === 403 ? 'Access denied' : 'This page is unavailable';
  show(view, banner('warn', title, `${sentence(message)}.`));
  connected(true);
}

function askForToken() {
  answer = undefined;
  const use = event => {
    event.preventDefault();
    setToken(new FormData(event.target).get('token').trim());
    void refresh();
  };
  show(
    view,
    h(
      'form.token',
      { onsubmit: use },
      h('h1', {}, 'Sign in'),
      h('p', {}, 'This node requires a token. Enter one from its --http-token-file.'),
      h('label', { for: 'token' }, 'Token'),
      h('input', { id: 'token', name: 'token', type: 'password', required: true, autocomplete: 'current-password' }),
      h('button', {}, 'Continue'),
      hasToken() && h('p.bad', { role: 'alert' }, 'Invalid token.'),
    ),
  );
  document.querySelector('#token').focus();
}

function visitPart() {
  visit++;
  ({ hash } = location);
  const { page: name, values } = readLink(hash);
  current = Object.hasOwn(PARTS, name) ? PARTS[name] : members;
  for (const part of Object.values(PARTS)) part.leave?.();
  current.open?.(values);
  expireSchema();
  answer = undefined;
  showParts();
  show(view, h('p.quiet.late', {}, 'Loading …'));
  void refresh();
}

addEventListener('hashchange', visitPart);
document.addEventListener('visibilitychange', refresh);
visitPart();
