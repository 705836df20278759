/** The statements page: totals for each normalized statement, and a details view with its plan and index advice. */

import { abbreviate } from './abbreviate.ts';
import { may, mayReadAll } from './access.ts';
import { banner, fact, h, type Child } from './dom.ts';
import { linkTo, type LinkValues } from './link.ts';
import { fetchJson } from './node.ts';
import { picker } from './picker.ts';
import { planTree } from './plan.ts';
import { sortHeader, tableOf } from './table.ts';
import { formatTime, counted, duration, number, percent, capitalize } from './words.ts';
import type { Explanation, ListedDatabase, PlanStep, StatementStatistics, StatisticsReport } from './responses.ts';
import type { Page, Section } from './section.ts';

type Statement = StatementStatistics & { readonly meanMs: number };
type Report = Omit<StatisticsReport, 'statements'> & { readonly statements: readonly Statement[] };
type Metric = Exclude<keyof Statement, 'database' | 'id' | 'sql' | 'explanation'>;
type Column = readonly [key: Metric, label: string, format: (value: number) => string];

export const statements: Section<Report> = { name: 'Statements', load, pollMs, view, open, link, leave };

const LIMIT = 50;
const DEFAULT_SORT = 'executionMs';

/** Formats a time more finely than `duration`, because most statements take less than 0.1 ms. */
const preciseDuration = (ms: number): string =>
  ms > 0 && ms < 1 ? `${Math.max(0.001, Number(ms.toFixed(ms < 0.1 ? 3 : 2)))}ms` : duration(ms);

const COLUMNS: readonly Column[] = [
  ['executionMs', 'Total time', preciseDuration],
  ['calls', 'Calls', number],
  ['meanMs', 'Mean', preciseDuration],
  ['p99Ms', 'p99', preciseDuration],
  ['lockWaitMs', 'Lock wait', preciseDuration],
  ['commitWaitMs', 'Commit wait', preciseDuration],
  ['fullScanSteps', 'Scanned rows', number],
  ['errors', 'Errors', number],
];

const DETAILS: readonly Column[] = [
  ...COLUMNS,
  ['maxMs', 'Slowest', preciseDuration],
  ['rowsReturned', 'Rows returned', number],
  ['rowsChanged', 'Rows changed', number],
  ['conflicts', 'Conflicts', number],
  ['sorts', 'Sorts', number],
  ['autoIndexRows', 'Auto-indexed rows', number],
];

/** The selected database, or undefined for all databases. */
let database: string | undefined;
/** The pattern of the databases over which each statement is summed. It excludes `database`. */
let match: string | undefined;
let sort: Metric = DEFAULT_SORT;
/** The statement whose details are shown. */
let statementId: string | undefined;
/** The databases that the picker offers. They are loaded once per visit to this page. */
let databases: readonly ListedDatabase[] | undefined;

/** Returns the poll interval, which grows with the number of databases. Details are not polled: index advice is expensive. */
function pollMs(report: Report | undefined): number | undefined {
  return statementId === undefined ? Math.max(5000, report?.databases.length ?? 0) : undefined;
}

function open(values: URLSearchParams): void {
  [database, statementId] = [values.get('database') ?? undefined, values.get('id') ?? undefined];
  match = (database === undefined && values.get('match')) || undefined;
  sort = COLUMNS.find(([key]) => key === values.get('sort'))?.[0] ?? DEFAULT_SORT;
}

function link(): LinkValues {
  return { database, match, sort: sort === DEFAULT_SORT ? undefined : sort, id: statementId };
}

function leave(): void {
  databases = undefined;
}

async function load(): Promise<Report> {
  const query: Record<string, string> =
    statementId === undefined
      ? { sort, limit: String(LIMIT), ...(database && { database }) }
      : { id: statementId, explain: '1' };
  databases ??= statementId === undefined ? await fetchJson<ListedDatabase[]>('databases') : [];
  const report = await fetchJson<StatisticsReport>(
    `statements?${new URLSearchParams({ ...query, ...(match && { match }) })}`,
  );
  const withMean = (statement: StatementStatistics): Statement => ({
    ...statement,
    meanMs: statement.executionMs / Math.max(1, statement.calls),
  });
  return { ...report, statements: report.statements.map(withMean) };
}

function view(report: Report, page: Page): Child[] {
  return statementId === undefined ? listView(report, page) : detailsView(report);
}

const scope = ({ node, since }: Report): string =>
  `on ${node} (the current leader) since its counters started at ${formatTime(since)}`;

// --- All statements ---------------------------------------------------------------------------------------------------

function listView(report: Report, page: Page): Child[] {
  const totalMs = report.databases.reduce((sum, totals) => sum + totals.executionMs, 0);
  const header = ([key, text]: Column): HTMLElement =>
    sortHeader(text, true, key === sort, () => {
      sort = key;
      page.refresh();
    });
  const head = [h('th', { scope: 'col' }, 'Statement'), ...COLUMNS.map(header)];
  const rows = report.statements.map(statement => row(statement, totalMs));
  const choose = (name: string | undefined): void => {
    [database, match] = [name, undefined];
    page.refresh();
  };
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
      h(
        'div.toolbar',
        {},
        picker({ databases: databases ?? [], chosen: database, choose, hasAll: true }),
        patternField(page),
      ),
      h(
        'div.rows.grid.list.statements',
        {},
        tableOf(head, rows),
        report.statements.length === 0 &&
          h(
            'p.quiet',
            {},
            mayReadAll() ? 'No statements have run yet.' : 'No statements have run in the databases that you may read.',
          ),
      ),
    ),
  ];
}

function patternField(page: Page): HTMLElement {
  return h('input', {
    // Choosing a database replaces the element, which clears the typed pattern.
    id: `match-${encodeURIComponent(database ?? '')}`,
    type: 'search',
    'aria-label': 'Sum over the databases that match',
    placeholder: 'Sum over tenant-*',
    maxlength: '511',
    value: match ?? '',
    onchange: ({ target }) => {
      [database, match] = [undefined, target.value || undefined];
      page.refresh();
    },
  });
}

const isSum = ({ databaseCount = 1 }: Statement): boolean => databaseCount > 1;

const databasesOf = (statement: Statement): string =>
  isSum(statement) ? counted(statement.databaseCount!, 'database') : statement.database;

function row(statement: Statement, totalMs: number): HTMLElement {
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
    ...COLUMNS.map(([key, , format]) =>
      h(
        statement[key] ? 'td.number' : 'td.number.quiet',
        {},
        format(statement[key] ?? 0),
        key === DEFAULT_SORT && share,
      ),
    ),
  );
}

// --- One statement ----------------------------------------------------------------------------------------------------

function detailsView(report: Report): Child[] {
  const [statement] = report.statements;
  const back = h('p', {}, h('a', { href: linkTo('statements', { ...link(), id: undefined }) }, '← All statements'));
  if (statement === undefined) {
    const text = `It has not run ${scope(report)}, or its statistics were evicted.`;
    return [back, banner('plain', 'No statistics for this statement', text)];
  }
  const { database: name, sql } = statement;
  const explanation = statement.explanation!;
  const metric = ([key, text, format]: Column): HTMLElement => fact(text, format(statement[key] ?? 0));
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
        isSum(statement) && ` The plan is from ${name}, where it took the most time.`,
      ),
    ),
    h('section.panel', { 'aria-label': 'Statement' }, h('pre', { tabindex: '0' }, sql), editorLink(name, sql)),
    h('dl.figures.many', { 'aria-label': 'Totals' }, ...DETAILS.map(metric)),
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

const editorLink = (name: string, sql: string): HTMLElement =>
  h('p', {}, h('a', { href: linkTo('sql', { database: name, sql }) }, 'Open in the SQL editor'));

const planView = (steps: readonly PlanStep[], options?: { hasLegend: boolean }): HTMLElement =>
  planTree(
    steps.map(step => [step.id, step.parent, 0, step.detail]),
    options,
  );

function advicePanel(name: string, { advice: indexes }: Explanation): HTMLElement {
  const sql = indexes.map(index => `${index.sql.replace(/;$/, '')};`).join('\n');
  return h(
    'section.panel',
    { 'aria-label': 'Index advice' },
    h('h2', {}, 'Index advice'),
    indexes.length === 0
      ? h('p.quiet', {}, 'No index was found that improves this plan.')
      : [
          h('pre', { tabindex: '0' }, sql),
          may('write', name) && editorLink(name, sql),
          h('p.quiet', {}, 'No index has been created. With the proposal, the plan would be:'),
          planView(indexes[0]!.plan, { hasLegend: false }),
        ],
  );
}
