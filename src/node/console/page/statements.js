/** The statements page: totals for each normalized statement, and a details view with its plan and index advice. */

import { abbreviate } from './abbreviate.js';
import { banner, fact, h } from './dom.js';
import { linkTo } from './link.js';
import { fetchJson } from './node.js';
import { picker } from './picker.js';
import { planTree } from './plan.js';
import { sortHeader, tableOf } from './table.js';
import { formatTime, counted, duration, number, percent, capitalize } from './words.js';

export const statements = { name: 'Statements', load, everyMs: pollMs, view, open, link, leave };

const LIMIT = 50;
const DEFAULT_SORT = 'executionMs';

/** Formats a time more finely than `duration`, because most statements take less than 0.1 ms. */
const preciseDuration = ms =>
  ms > 0 && ms < 1 ? `${Math.max(0.001, Number(ms.toFixed(ms < 0.1 ? 3 : 2)))}ms` : duration(ms);

/** The label and formatter of each column, keyed by the node's sort key. */
const COLUMNS = {
  executionMs: ['Total time', preciseDuration],
  calls: ['Calls', number],
  meanMs: ['Mean', preciseDuration],
  p99Ms: ['p99', preciseDuration],
  lockWaitMs: ['Lock wait', preciseDuration],
  commitWaitMs: ['Commit wait', preciseDuration],
  fullScanSteps: ['Scanned rows', number],
  errors: ['Errors', number],
};

const DETAILS = {
  ...COLUMNS,
  maxMs: ['Slowest', preciseDuration],
  rowsReturned: ['Rows returned', number],
  rowsChanged: ['Rows changed', number],
  conflicts: ['Conflicts', (count = 0) => number(count)],
  sorts: ['Sorts', number],
  autoIndexRows: ['Auto-indexed rows', number],
};

/** The selected database, or undefined for all databases. */
let database;
/** The pattern of the databases over which each statement is summed. It excludes `database`. */
let match;
let sort = DEFAULT_SORT;
/** The statement whose details are shown. */
let statementId;
/** The databases that the picker offers. They are loaded once per visit to this page. */
let databases;

/** Returns the poll interval, which grows with the number of databases. Details are not polled: index advice is expensive. */
function pollMs(report) {
  return statementId === undefined ? Math.max(5000, report?.databases.length ?? 0) : undefined;
}

function open(values) {
  [database, statementId] = [values.get('database') ?? undefined, values.get('id') ?? undefined];
  match = (database === undefined && values.get('match')) || undefined;
  sort = Object.hasOwn(COLUMNS, values.get('sort')) ? values.get('sort') : DEFAULT_SORT;
}

function link() {
  return { database, match, sort: sort === DEFAULT_SORT ? undefined : sort, id: statementId };
}

function leave() {
  databases = undefined;
}

async function load() {
  const query =
    statementId === undefined ? { sort, limit: LIMIT, ...(database && { database }) } : { id: statementId, explain: 1 };
  databases ??= statementId === undefined ? await fetchJson('databases') : [];
  const report = await fetchJson(`statements?${new URLSearchParams({ ...query, ...(match && { match }) })}`);
  const withMean = statement => ({ ...statement, meanMs: statement.executionMs / Math.max(1, statement.calls) });
  return { ...report, statements: report.statements.map(withMean) };
}

function view(report, page) {
  return statementId === undefined ? listView(report, page) : detailsView(report);
}

const scope = ({ node, since }) => `for ${node}, the current leader, since ${formatTime(since)}`;

// --- All statements ---------------------------------------------------------------------------------------------------

function listView(report, page) {
  const totalMs = report.databases.reduce((sum, totals) => sum + totals.executionMs, 0);
  const header = ([key, [text]]) => sortHeader(text, true, key === sort, () => page.refresh((sort = key)));
  const head = [h('th', { scope: 'col' }, 'Statement'), ...Object.entries(COLUMNS).map(header)];
  const rows = report.statements.map(statement => row(statement, totalMs));
  const choose = name => page.refresh(([database, match] = [name, undefined]));
  return [
    h(
      'div.intro',
      {},
      h('h1', {}, 'Statements'),
      h(
        'p.quiet',
        {},
        `Totals ${scope(report)}. Total time excludes waiting. Open a statement for its plan.`,
        report.evicted > 0 && ` ${counted(report.evicted, 'statement')} had to be evicted to limit memory.`,
      ),
    ),
    h(
      'section.work',
      { 'aria-label': 'Statement list' },
      h('div.toolbar', {}, picker({ databases, chosen: database, choose, hasAll: true }), patternField(page)),
      h(
        'div.rows.grid.list.statements',
        {},
        tableOf(head, rows),
        report.statements.length === 0 && h('p.quiet', {}, 'No statements have run yet.'),
      ),
    ),
  ];
}

function patternField(page) {
  return h('input', {
    // Choosing a database replaces the element, which clears the typed pattern.
    id: `match-${encodeURIComponent(database ?? '')}`,
    type: 'search',
    'aria-label': 'Sum over the databases that match',
    placeholder: 'Sum over tenant-*',
    maxlength: '511',
    value: match ?? '',
    onchange: ({ target }) => page.refresh(([database, match] = [undefined, target.value || undefined])),
  });
}

const databasesOf = statement =>
  statement.databaseCount > 1 ? counted(statement.databaseCount, 'database') : statement.database;

function row(statement, totalMs) {
  const share = h('small', {}, percent(totalMs === 0 ? 0 : Math.min(100, (100 * statement.executionMs) / totalMs)));
  return h(
    'tr',
    {},
    h(
      'td.statement',
      {},
      h('a', { href: linkTo('statements', { ...link(), id: statement.id }) }, h('code', {}, abbreviate(statement.sql))),
      h('small', {}, databasesOf(statement)),
    ),
    ...Object.entries(COLUMNS).map(([key, [, format]]) =>
      h(statement[key] ? 'td.number' : 'td.number.quiet', {}, format(statement[key]), key === DEFAULT_SORT && share),
    ),
  );
}

// --- One statement ----------------------------------------------------------------------------------------------------

function detailsView(report) {
  const [statement] = report.statements;
  const back = h('p', {}, h('a', { href: linkTo('statements', { ...link(), id: undefined }) }, '← All statements'));
  if (statement === undefined) {
    const text = `It has not run ${scope(report)}, or its statistics were evicted.`;
    return [back, banner('plain', 'No statistics for this statement', text)];
  }
  const { database: name, sql, explanation } = statement;
  const metric = ([key, [text, format]]) => fact(text, format(statement[key]));
  return [
    h(
      'div.intro',
      {},
      back,
      h('h1', {}, `Statement in ${databasesOf(statement)}`),
      h(
        'p.quiet',
        {},
        `Totals ${scope(report)}.`,
        statement.databaseCount > 1 && ` The plan is from ${name}, where it took the most time.`,
      ),
    ),
    h('section.panel', { 'aria-label': 'Statement' }, h('pre', { tabindex: '0' }, sql), editorLink(name, sql)),
    h('dl.figures.many', { 'aria-label': 'Totals' }, ...Object.entries(DETAILS).map(metric)),
    explanation.error !== undefined && h('p.problem', {}, `${capitalize(explanation.error)}.`),
    (explanation.error === undefined || explanation.plan.length > 0) &&
      h(
        'div.charts',
        {},
        h('section.panel', { 'aria-label': 'Plan' }, h('h2', {}, 'Plan'), planView(explanation.plan)),
        advicePanel(name, explanation),
      ),
  ];
}

const editorLink = (name, sql) =>
  h('p', {}, h('a', { href: linkTo('sql', { database: name, sql }) }, 'Open in the SQL editor'));

const planView = (steps, options) =>
  planTree(
    steps.map(step => [step.id, step.parent, 0, step.detail]),
    options,
  );

function advicePanel(name, { advice: indexes }) {
  const sql = indexes.map(index => `${index.sql.replace(/;$/, '')};`).join('\n');
  return h(
    'section.panel',
    { 'aria-label': 'Index advice' },
    h('h2', {}, 'Index advice'),
    indexes.length === 0
      ? h('p.quiet', {}, 'No index was found that improves this plan.')
      : [
          h('pre', { tabindex: '0' }, sql),
          editorLink(name, sql),
          h('p.quiet', {}, 'No index has been created. With the proposal, the plan would be:'),
          planView(indexes[0].plan, { hasLegend: false }),
        ],
  );
}
