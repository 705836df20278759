/** Runs SQL on current data or at a restore point. Read-only unless the user allows changes. */

import {
  chooseDatabase,
  currentSchema,
  database,
  databasePicker,
  expireSchema,
  openDatabase,
  pathOf,
  requireDatabase,
} from './database.js';
import { confirm } from './dialog.js';
import { h, smallButton } from './dom.js';
import { momentField } from './moments.js';
import { ask, lines, save } from './node.js';
import { askPast } from './past.js';
import { planTree } from './plan.js';
import { progressBar } from './progress.js';
import { schemaTree } from './schema.js';
import { csvOf, growingTable, MAX_ROWS } from './table.js';
import { unfilteredVerb } from './unfiltered.js';
import { counted, duration, number, sentence } from './words.js';

export const sql = { name: 'SQL', load, view, open, link };

const HISTORY = 'dqlite-node-sql';
const MAX_HISTORY = 50;
const PROGRESS_MS = 500;
/** A statement longer than this is omitted from the URL. */
const MAX_LINK_LENGTH = 20_000;

let createEditor;
let editor;
let draft = '';
/** The statement in the URL: the latest one that was run or opened. */
let linked = '';
let mayChange = false;
/** The restore point that statements run against, or undefined for current data. */
let moment;
/**
 * The latest execution: its `database`, `text` and `moment`, and its `status`, `outcome` and `work` (its progress).
 * It has a `controller` while it runs.
 */
let last;
/** These elements survive redraws of the rest of the page. */
const editorHost = h('div.editor', { id: 'sql' });
const result = h('div.result');

async function load() {
  const [databases, module] = await Promise.all([ask('databases'), import('./editor.js')]);
  ({ createEditor } = module);
  return databases;
}

function setText(text) {
  draft = text;
  editor?.setText(text);
}

/** Opens a link. Links are untrusted, so the statement is shown in read-only mode and never runs automatically. */
function open(values) {
  openDatabase(values);
  if (!values.has('sql')) return;
  [linked, moment, mayChange] = [values.get('sql'), undefined, false];
  setText(linked);
}

function link() {
  const isLinked = moment === undefined && linked.length <= MAX_LINK_LENGTH;
  return { database, sql: isLinked ? linked : undefined };
}

/** Opens the SQL page with a prefilled statement. Called by other pages. */
export function prepare(name, text, at) {
  chooseDatabase(name);
  moment = at;
  setText(text);
  location.hash = '#sql';
}

/** Whether the latest result belongs to another statement, database or restore point than the page shows. */
const isStale = () =>
  last !== undefined && (last.text !== draft.trim() || last.database !== database || last.moment !== moment);

function startEditor(page) {
  const changed = text => {
    draft = text;
    // Defer the redraw, because it can update the editor, which CodeMirror forbids during an update.
    queueMicrotask(page.redraw);
  };
  editor = createEditor(editorHost, { changed, run: () => submit(page), recall: earlier });
  editor.setText(draft);
}

function view(databases, page) {
  const notice = requireDatabase(databases, page);
  if (notice !== undefined) return [notice];
  if (editor === undefined) startEditor(page);
  const schema = currentSchema(page);
  if (schema !== undefined) editor.setSchema(schema);
  const look = (text, isToRun) => {
    setText(text);
    if (isToRun) submit(page);
  };
  const isHidden = isStale() && !last.isRevealed;
  return [
    h('h1.hidden', {}, 'SQL'),
    h(
      'div.desk',
      {},
      h('section.schema', { 'aria-label': 'Tables' }, databasePicker(databases, page), ...schemaTree(schema, look)),
      h(
        'section.query',
        { 'aria-label': 'SQL' },
        form(page),
        h('div.previous', { hidden: !isStale() || isHidden }, isStale() && origin(last)),
        h('div', { id: 'result', 'data-own': true, hidden: isHidden }, !result.isConnected && result),
      ),
    ),
  ];
}

const origin = ({ text, database: name, moment: at }) => [
  h('p.quiet', {}, `Result of the previous statement in ${name}${at === undefined ? '' : `, as it was ${at.when}`}:`),
  h('pre', { tabindex: '0' }, text),
];

function form(page) {
  const onsubmit = event => {
    event.preventDefault();
    submit(page);
  };
  const choosing = chosen => page.redraw((moment = chosen));
  return h(
    'form',
    { onsubmit },
    h('p', {}, 'SQL statement'),
    h('div', { id: 'editor', 'data-own': true }, !editorHost.isConnected && editorHost),
    h(
      'p.quiet.keys',
      {},
      'Ctrl+Enter runs the statement. Ctrl+Space completes names. Ctrl+↑ recalls earlier statements.',
    ),
    h(
      'div.actions',
      {},
      last?.controller === undefined
        ? h('button', { id: 'run' }, 'Run')
        : h('button.danger', { id: 'cancel', type: 'button', onclick: () => last.controller?.abort() }, 'Cancel'),
      h('button.plain', { type: 'button', onclick: () => void run(page, true) }, 'Plan'),
      momentField({ id: 'moment', label: 'As of', chosen: moment, hasPresent: true, choose: choosing }, page),
      moment === undefined &&
        h(
          'label.switch',
          {},
          h('input', {
            id: 'changes',
            type: 'checkbox',
            checked: mayChange,
            onchange: event => page.redraw((mayChange = event.target.checked)),
          }),
          'Allow changes',
        ),
    ),
    h(
      'p.quiet.summary',
      { role: 'status' },
      h('span', {}, state()),
      isStale() ? last.controller === undefined && revealButton(page) : last?.outcome !== undefined && saveButton(),
      moment !== undefined && h('a', { href: '#backup' }, 'Restore rows'),
    ),
    last?.controller !== undefined && last.work !== undefined && progressBar(last.work),
  );
}

function state() {
  if (isStale() && last.controller !== undefined) return 'The previous statement is still running …';
  if (isStale() && last.isWrite) return `Previous statement: ${last.status || 'failed.'}`;
  if (last?.status && !isStale()) return last.status;
  if (moment !== undefined) return `Statements read ${database} as it was ${moment.when}.`;
  return mayChange ? 'Statements can modify the database.' : 'Read-only mode.';
}

const revealButton = page =>
  smallButton(`${last.isRevealed ? 'Hide' : 'Show'} previous result`, () =>
    page.redraw((last.isRevealed = !last.isRevealed)),
  );

const saveButton = () =>
  smallButton('Save as CSV', () =>
    save(new Blob([csvOf(last.outcome.columns, last.outcome.rows)], { type: 'text/csv' }), 'rows.csv'),
  );

// --- Statement history
// ------------------------------------------------------------------------------------------------

/** The position in the statement history. 1 is the most recent statement, and 0 means none was recalled. */
let back = 0;

const earlierTexts = () => JSON.parse(sessionStorage.getItem(HISTORY) ?? '[]');

function remember(text) {
  const texts = [text, ...earlierTexts().filter(other => other !== text)];
  sessionStorage.setItem(HISTORY, JSON.stringify(texts.slice(0, MAX_HISTORY)));
  back = 0;
}

function earlier(step) {
  const texts = earlierTexts();
  back = Math.min(Math.max(back + step, 1), texts.length);
  setText(texts[back - 1] ?? draft);
}

// --- Running ----------------------------------------------------------------------------------------------------------

const isWritable = () => mayChange && moment === undefined;

function submit(page) {
  const verb = isWritable() && last?.controller === undefined ? unfilteredVerb(draft) : undefined;
  if (verb === undefined) return void run(page);
  const action = sentence(verb.toLowerCase());
  confirm({
    title: `${action} every row?`,
    content: [
      h('p', {}, `This ${verb} in ${database} has no WHERE clause.`),
      h('pre', { tabindex: '0' }, draft.trim()),
    ],
    action: `${action} all rows`,
    isDanger: true,
    perform: async () => void run(page),
  });
}

async function run(page, isPlan = false) {
  const text = draft.trim();
  if (last?.controller !== undefined || text === '') return;
  const controller = new AbortController();
  const startMs = performance.now();
  const own = (last = { database, text, moment, controller, isWrite: isWritable() && !isPlan });
  remember(text);
  linked = text;
  const say = words => page.redraw((own.status = words));
  result.replaceChildren();
  say('Running …');
  if (own.isWrite) void watchProgress(own, page);
  // Allow changes for a plan too, because a read-only request cannot explain a write.
  const isChange = isPlan || own.isWrite;
  const sent = isPlan ? `EXPLAIN QUERY PLAN ${text}` : text;
  try {
    const effect = await (moment === undefined
      ? stream(sent, isChange, isPlan, own, say)
      : restored(sent, isPlan, own, say));
    const when = own.moment === undefined ? '' : `, as it was ${own.moment.when}`;
    own.status = `${effect} in ${duration(performance.now() - startMs)}${when}.`;
  } catch (error) {
    own.status = '';
    const canceled = own.isWrite
      ? 'Canceled. A write that had already begun to commit still takes effect.'
      : 'Canceled.';
    result.prepend(
      h('p.problem', { role: 'alert' }, controller.signal.aborted ? canceled : explained(error, isChange)),
    );
  }
  own.controller = undefined;
  if (own.isWrite) expireSchema();
  page.redraw();
}

/** Polls the progress of a write. Only administrators may see it. */
async function watchProgress(own, page) {
  const isOwn = work =>
    work.database === own.database && (work.holdsLock || work.isCommitting) && own.text.startsWith(work.sql);
  for (;;) {
    await new Promise(resolve => setTimeout(resolve, PROGRESS_MS));
    if (own.controller === undefined) return;
    const answer = await ask('running').catch(() => undefined);
    if (answer === undefined) return;
    page.redraw((own.work = answer.clients.find(isOwn)));
  }
}

/** Runs a statement and shows its rows as they arrive. Resolves with a summary for the status line. */
async function stream(text, changes, isPlan, own, say) {
  const rows = [];
  let table;
  let columns;
  let end;
  for await (const batch of lines(pathOf('rows'), { sql: text, changes }, own.controller.signal)) {
    const arrived = batch.filter(Array.isArray).slice(0, MAX_ROWS - rows.length);
    for (const line of batch) {
      if (line.columns !== undefined) ({ columns } = line);
      else if (!Array.isArray(line)) end = line;
    }
    rows.push(...arrived);
    if (columns === undefined || isPlan) continue;
    if (table === undefined) result.append((table = growingTable(columns, arrived[0])).element);
    table.add(arrived);
    if (rows.length === MAX_ROWS && end === undefined) {
      // Abort the remaining rows. This is safe for a write, which commits before its first row is sent.
      own.controller.abort();
      own.outcome = { columns, rows };
      return `The first ${number(MAX_ROWS)} rows`;
    }
    say(`${counted(rows.length, 'row')} …`);
  }
  if (isPlan) return plan(rows);
  if (columns === undefined) return `${counted(end.rowsAffected, 'row')} changed`;
  own.outcome = { columns, rows };
  return counted(rows.length, 'row');
}

async function restored(text, isPlan, own, say) {
  const { columns, rows, isCut } = await askPast(database, { at: moment.at, sql: text }, say, own.controller.signal);
  if (isPlan) return plan(rows);
  const table = growingTable(columns, rows[0]);
  result.append(table.element);
  table.add(rows);
  own.outcome = { columns, rows };
  return `${isCut ? 'The first ' : ''}${counted(rows.length, 'row')}`;
}

function plan(rows) {
  result.append(planTree(rows));
  return 'Query plan generated';
}

function explained({ code, message }, isChange) {
  const isRefused = !isChange && code === 'SQLITE_PERM' && !message.includes('right to read');
  return isRefused
    ? 'This statement would modify the database. Select "Allow changes" to run it.'
    : `${sentence(message)}.`;
}
