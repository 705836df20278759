/** Runs SQL on current data or at a restore point. Read-only unless the user allows changes. */

import { h, show, smallButton } from './dom.js';
import { momentField } from './moments.js';
import { ask, lines, save } from './node.js';
import { askPast } from './past.js';
import { planTree } from './plan.js';
import { readSchema, schemaTree } from './schema.js';
import { csvOf, growingTable, MAX_ROWS } from './table.js';
import { bytes, counted, duration, number, sentence } from './words.js';

export const sql = { name: 'SQL', load: () => ask('databases'), view };

const HISTORY = 'dqlite-node-sql';
const MAX_HISTORY = 50;

let database;
/** Tables and views by name. Undefined until the node has answered. */
let schema;
let draft = '';
let mayChange = false;
/** The restore point that statements run against, or undefined for current data. */
let moment;
let running;
let status = '';
/** The rows of the last statement, for a file. */
let outcome;
/** Holds the last result, which survives redraws of the rest of the page. */
const result = h('div.result');

const editor = () => document.querySelector('#sql');
const pathOf = route => `${encodeURIComponent(database)}/${route}`;

/** Opens the SQL page with a prefilled statement. Called by other pages. */
export function prepare(name, text, at) {
  [database, draft, moment, schema] = [name, text, at, undefined];
  location.hash = '#sql';
}

function view(databases, page) {
  if (databases.length === 0) {
    return [
      h(
        'section.headline',
        {},
        h('h1', {}, 'No databases yet'),
        h('p.lead', {}, 'The first write creates a database.'),
      ),
    ];
  }
  if (!databases.some(({ name }) => name === database)) choose(databases[0].name);
  if (schema === undefined) void learnSchema(page);
  const look = (text, isToRun) => {
    draft = text;
    editor().value = text;
    if (isToRun) void run(page);
  };
  return [
    h('h1.hidden', {}, 'SQL'),
    h(
      'div.desk',
      {},
      h('section.schema', { 'aria-label': 'Tables' }, picker(databases, page), ...schemaTree(schema, look)),
      h(
        'section.query',
        { 'aria-label': 'SQL' },
        form(page),
        h('div.place', { id: 'result', 'data-own': true }, !result.isConnected && result),
      ),
    ),
  ];
}

function choose(name) {
  database = name;
  schema = undefined;
  status = '';
  show(result);
}

let learning;

async function learnSchema(page) {
  if (learning === database) return;
  const own = (learning = database);
  const found = await readSchema(pathOf('read'));
  learning = undefined;
  if (own !== database) return;
  schema = found;
  page.redraw();
}

const picker = (databases, page) => [
  h('label', { for: 'database' }, 'Database'),
  h(
    'select',
    { id: 'database', onchange: event => page.redraw(choose(event.target.value)) },
    ...databases.map(({ name, bytes: size }) =>
      h('option', { value: name, selected: name === database }, `${name} (${bytes(size)})`),
    ),
  ),
];

function form(page) {
  const submit = event => {
    event.preventDefault();
    void run(page);
  };
  const keys = event => {
    if (!event.ctrlKey && !event.metaKey) return;
    if (event.key === 'Enter') submit(event);
    else if (event.key === 'ArrowUp') earlier(1);
    else if (event.key === 'ArrowDown') earlier(-1);
  };
  const choosing = chosen => page.redraw(([moment, status] = [chosen, '']));
  return h(
    'form',
    { onsubmit: submit },
    h('label', { for: 'sql' }, 'SQL statement'),
    h(
      'textarea',
      {
        id: 'sql',
        rows: 6,
        spellcheck: 'false',
        autocapitalize: 'off',
        'aria-describedby': 'keys',
        oninput: event => void (draft = event.target.value),
        onkeydown: keys,
      },
      draft,
    ),
    h('p.quiet.keys', { id: 'keys' }, 'Ctrl+Enter runs the statement. Ctrl+↑ recalls earlier statements.'),
    h(
      'div.actions',
      {},
      running === undefined
        ? h('button', { id: 'run' }, 'Run')
        : h('button.danger', { id: 'cancel', type: 'button', onclick: () => running?.abort() }, 'Cancel'),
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
      outcome !== undefined && saveButton(),
      moment !== undefined && h('a', { href: '#backup' }, 'Restore rows'),
    ),
  );
}

function state() {
  if (status !== '') return status;
  if (moment !== undefined) return `Statements read ${database} as it was ${moment.when}.`;
  return mayChange ? 'Statements can modify the database.' : 'Read-only mode.';
}

const saveButton = () =>
  smallButton('Save as CSV', () =>
    save(new Blob([csvOf(outcome.columns, outcome.rows)], { type: 'text/csv' }), 'rows.csv'),
  );

// --- Earlier statements -----------------------------------------------------------------------------------------------

/** How far the user has gone back. */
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
  draft = texts[back - 1] ?? draft;
  editor().value = draft;
}

// --- Running ----------------------------------------------------------------------------------------------------------

async function run(page, isPlan = false) {
  const text = editor().value.trim();
  if (running !== undefined || text === '') return;
  const own = new AbortController();
  const startMs = performance.now();
  running = own;
  outcome = undefined;
  remember(text);
  const say = words => page.redraw((status = words));
  say('Running …');
  show(result);
  // In read-only mode, the node rejects even the query plan of a write.
  const isChange = isPlan || (mayChange && moment === undefined);
  const sent = isPlan ? `EXPLAIN QUERY PLAN ${text}` : text;
  try {
    const effect =
      moment === undefined ? await stream(sent, isChange, isPlan, own, say) : await restored(sent, isPlan, own, say);
    status = `${effect} in ${duration(performance.now() - startMs)}${moment === undefined ? '' : `, as it was ${moment.when}`}.`;
  } catch (error) {
    status = '';
    const words = own.signal.aborted ? 'Canceled.' : explained(error, isChange);
    result.prepend(h('p.problem', { role: 'alert' }, words));
  }
  running = undefined;
  if (isChange && !isPlan) schema = undefined;
  page.redraw();
}

/** Shows rows as they arrive. Returns what the statement has done. */
async function stream(text, changes, isPlan, own, say) {
  const rows = [];
  let table;
  let columns;
  let end;
  for await (const batch of lines(pathOf('rows'), { sql: text, changes }, own.signal)) {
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
      // Nobody reads the rest. What a statement changes is committed before its first row.
      own.abort();
      outcome = { columns, rows };
      return `The first ${number(MAX_ROWS)} rows`;
    }
    say(`${counted(rows.length, 'row')} …`);
  }
  if (isPlan) return plan(rows);
  if (columns === undefined) return `${counted(end.rowsAffected, 'row')} changed`;
  outcome = { columns, rows };
  return counted(rows.length, 'row');
}

async function restored(text, isPlan, own, say) {
  const { columns, rows, isCut } = await askPast(database, { at: moment.at, sql: text }, say, own.signal);
  if (isPlan) return plan(rows);
  const table = growingTable(columns, rows[0]);
  result.append(table.element);
  table.add(rows);
  outcome = { columns, rows };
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
