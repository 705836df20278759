/** Runs SQL on current data or at a restore point. Read-only unless the user allows changes. */

import {
  chooseDatabase,
  currentSchema,
  database,
  databasePicker,
  expireSchema,
  openDatabase,
  databasePath,
  requireDatabase,
} from './database.ts';
import { confirm } from './dialog.ts';
import { h, smallButton, type Child } from './dom.ts';
import { restorePointField, type RestorePoint } from './moments.ts';
import { fetchJson, streamLines, saveFile, type Failure } from './node.ts';
import { requestHistory } from './past.ts';
import { planTree, type PlanRow } from './plan.ts';
import { progressBar } from './progress.ts';
import { schemaTree } from './schema.ts';
import { csvOf, growingTable, MAX_ROWS } from './table.ts';
import { unfilteredVerb } from './unfiltered.ts';
import { counted, duration, number, capitalize } from './words.ts';
import type { Editor, createEditor as CreateEditor } from './editor.ts';
import type { LinkValues } from './link.ts';
import type { Activity, ClientActivity, FirstRows, JsonValue, ListedDatabase, RowsLine } from './responses.ts';
import type { Page, Section } from './section.ts';

interface Execution {
  readonly database: string;
  readonly text: string;
  readonly restorePoint: RestorePoint | undefined;
  readonly isWrite: boolean;
  /** Set while the statement runs. */
  controller: AbortController | undefined;
  status?: string;
  outcome?: Omit<FirstRows, 'isCut'>;
  work?: ClientActivity | undefined;
  isRevealed?: boolean;
}

type SetStatus = (text: string) => void;

export const sql: Section<readonly ListedDatabase[]> = { name: 'SQL', load, view, open, link };

const HISTORY_KEY = 'dqlite-node-sql';
const MAX_HISTORY = 50;
const PROGRESS_POLL_MS = 500;
/** A statement longer than this is omitted from the URL. */
const MAX_LINK_LENGTH = 20_000;

let createEditor: typeof CreateEditor;
let editor: Editor | undefined;
let draft = '';
/** The statement in the URL: the latest one that was run or opened. */
let linkedSql = '';
let allowsChanges = false;
/** The restore point that statements run against, or undefined for current data. */
let restorePoint: RestorePoint | undefined;
let lastRun: Execution | undefined;
/** These elements survive redraws of the rest of the page. */
const editorHost = h('div.editor', { id: 'sql' });
const result = h('div.result');

async function load(): Promise<ListedDatabase[]> {
  const [databases, module] = await Promise.all([fetchJson<ListedDatabase[]>('databases'), import('./editor.ts')]);
  ({ createEditor } = module);
  return databases;
}

function setText(text: string): void {
  draft = text;
  editor?.setText(text);
}

/** Loads the statement from a link. Links are untrusted, so it opens read-only and never runs automatically. */
function open(values: URLSearchParams): void {
  openDatabase(values);
  if (!values.has('sql')) return;
  [linkedSql, restorePoint, allowsChanges] = [values.get('sql')!, undefined, false];
  setText(linkedSql);
}

function link(): LinkValues {
  const isLinked = restorePoint === undefined && linkedSql.length <= MAX_LINK_LENGTH;
  return { database, sql: isLinked ? linkedSql : undefined };
}

/** Opens the SQL page with a prefilled statement. Called by other pages. */
export function openInEditor(name: string, text: string, at: RestorePoint | undefined): void {
  chooseDatabase(name);
  restorePoint = at;
  setText(text);
  location.hash = '#sql';
}

/** Whether the statement, database or restore point has changed since the latest run. */
const isStale = (): boolean =>
  lastRun !== undefined &&
  (lastRun.text !== draft.trim() || lastRun.database !== database || lastRun.restorePoint !== restorePoint);

function startEditor(page: Page): void {
  const changed = (text: string): void => {
    draft = text;
    // Defer the redraw, because it can update the editor, which CodeMirror forbids during an update.
    queueMicrotask(page.redraw);
  };
  editor = createEditor(editorHost, { changed, run: () => submit(page), recall: recallStatement });
  editor.setText(draft);
}

function view(databases: readonly ListedDatabase[], page: Page): Child[] {
  const notice = requireDatabase(databases, page);
  if (notice !== undefined) return [notice];
  if (editor === undefined) startEditor(page);
  const schema = currentSchema(page);
  if (schema !== undefined) editor!.setSchema(schema);
  const openSql = (text: string, shouldRun: boolean): void => {
    setText(text);
    if (shouldRun) submit(page);
  };
  const isHidden = isStale() && !lastRun!.isRevealed;
  return [
    h('h1.hidden', {}, 'SQL'),
    h(
      'div.desk',
      {},
      h('section.schema', { 'aria-label': 'Tables' }, databasePicker(databases, page), ...schemaTree(schema, openSql)),
      h(
        'section.query',
        { 'aria-label': 'SQL' },
        form(page),
        h('div.previous', { hidden: !isStale() || isHidden }, isStale() && previousStatement(lastRun!)),
        h('div', { id: 'result', 'data-own': true, hidden: isHidden }, !result.isConnected && result),
      ),
    ),
  ];
}

const previousStatement = ({ text, database: name, restorePoint: at }: Execution): Child => [
  h('p.quiet', {}, `Result of the previous statement in ${name}${at === undefined ? '' : `, as it was ${at.when}`}:`),
  h('pre', { tabindex: '0' }, text),
];

function form(page: Page): HTMLElement {
  const onsubmit = (event: Event): void => {
    event.preventDefault();
    submit(page);
  };
  const chooseRestorePoint = (chosen: RestorePoint | undefined): void => {
    restorePoint = chosen;
    page.redraw();
  };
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
      lastRun?.controller === undefined
        ? h('button', { id: 'run' }, 'Run')
        : h('button.danger', { id: 'cancel', type: 'button', onclick: () => lastRun?.controller?.abort() }, 'Cancel'),
      h('button.plain', { type: 'button', onclick: () => void run(page, true) }, 'Plan'),
      restorePointField(
        { id: 'moment', label: 'As of', chosen: restorePoint, hasPresent: true, choose: chooseRestorePoint },
        page,
      ),
      restorePoint === undefined &&
        h(
          'label.switch',
          {},
          h('input', {
            id: 'changes',
            type: 'checkbox',
            checked: allowsChanges,
            onchange: event => {
              allowsChanges = event.target.checked;
              page.redraw();
            },
          }),
          'Allow changes',
        ),
    ),
    h(
      'p.quiet.summary',
      { role: 'status' },
      h('span', {}, statusText()),
      isStale()
        ? lastRun!.controller === undefined && revealButton(page)
        : lastRun?.outcome !== undefined && saveButton(),
      restorePoint !== undefined && h('a', { href: '#backup' }, 'Restore rows'),
    ),
    lastRun?.controller !== undefined && lastRun.work !== undefined && progressBar(lastRun.work),
  );
}

function statusText(): string {
  if (isStale() && lastRun!.controller !== undefined) return 'The previous statement is still running …';
  if (isStale() && lastRun!.isWrite) return `Previous statement: ${lastRun!.status || 'failed.'}`;
  if (lastRun?.status && !isStale()) return lastRun.status;
  if (restorePoint !== undefined) return `Statements read ${database} as it was ${restorePoint.when}.`;
  return allowsChanges ? 'Statements can modify the database.' : 'Read-only mode.';
}

const revealButton = (page: Page): HTMLElement =>
  smallButton(`${lastRun!.isRevealed ? 'Hide' : 'Show'} previous result`, () => {
    lastRun!.isRevealed = !lastRun!.isRevealed;
    page.redraw();
  });

const saveButton = (): HTMLElement =>
  smallButton('Save as CSV', () =>
    saveFile(new Blob([csvOf(lastRun!.outcome!.columns, lastRun!.outcome!.rows)], { type: 'text/csv' }), 'rows.csv'),
  );

// --- Statement history -----------------------------------------------------------------------------------------------

/** The position in the statement history. 1 is the most recent statement, and 0 means none was recalled. */
let historyPosition = 0;

const loadHistory = (): string[] => JSON.parse(sessionStorage.getItem(HISTORY_KEY) ?? '[]') as string[];

function addToHistory(text: string): void {
  const texts = [text, ...loadHistory().filter(other => other !== text)];
  sessionStorage.setItem(HISTORY_KEY, JSON.stringify(texts.slice(0, MAX_HISTORY)));
  historyPosition = 0;
}

function recallStatement(step: number): void {
  const texts = loadHistory();
  historyPosition = Math.min(Math.max(historyPosition + step, 1), texts.length);
  setText(texts[historyPosition - 1] ?? draft);
}

// --- Running ----------------------------------------------------------------------------------------------------------

const isWritable = (): boolean => allowsChanges && restorePoint === undefined;

function submit(page: Page): void {
  const verb = isWritable() && lastRun?.controller === undefined ? unfilteredVerb(draft) : undefined;
  if (verb === undefined) return void run(page);
  const action = capitalize(verb.toLowerCase());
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

async function run(page: Page, isPlan = false): Promise<void> {
  const text = draft.trim();
  if (lastRun?.controller !== undefined || text === '') return;
  const controller = new AbortController();
  const startMs = performance.now();
  const execution: Execution = (lastRun = {
    database,
    text,
    restorePoint,
    controller,
    isWrite: isWritable() && !isPlan,
  });
  addToHistory(text);
  linkedSql = text;
  const setStatus = (words: string): void => {
    execution.status = words;
    page.redraw();
  };
  result.replaceChildren();
  setStatus('Running …');
  if (execution.isWrite) void watchProgress(execution, page);
  // Send a plan request as a write, because a read-only request cannot explain a write.
  const isChange = isPlan || execution.isWrite;
  const sent = isPlan ? `EXPLAIN QUERY PLAN ${text}` : text;
  try {
    const effect = await (restorePoint === undefined
      ? streamResult(sent, isChange, isPlan, execution, setStatus)
      : runHistorical(sent, isPlan, execution, setStatus));
    const when = execution.restorePoint === undefined ? '' : `, as it was ${execution.restorePoint.when}`;
    execution.status = `${effect} in ${duration(performance.now() - startMs)}${when}.`;
  } catch (error) {
    execution.status = '';
    const canceled = execution.isWrite
      ? 'Canceled. A write that had already begun to commit still takes effect.'
      : 'Canceled.';
    result.prepend(
      h('p.problem', { role: 'alert' }, controller.signal.aborted ? canceled : errorText(error as Failure, isChange)),
    );
  }
  execution.controller = undefined;
  if (execution.isWrite) expireSchema();
  page.redraw();
}

/** Polls the progress of a write. Only administrators may see it. */
async function watchProgress(execution: Execution, page: Page): Promise<void> {
  const isThisWrite = (work: ClientActivity): boolean =>
    work.database === execution.database &&
    (work.holdsLock || work.isCommitting) &&
    execution.text.startsWith(work.sql!);
  for (;;) {
    await new Promise(resolve => setTimeout(resolve, PROGRESS_POLL_MS));
    if (execution.controller === undefined) return;
    const answer = await fetchJson<Activity>('running').catch(() => undefined);
    if (answer === undefined) return;
    execution.work = answer.clients.find(isThisWrite);
    page.redraw();
  }
}

/** Runs a statement and shows its rows as they arrive. Resolves with a summary for the status line. */
async function streamResult(
  text: string,
  changes: boolean,
  isPlan: boolean,
  execution: Execution,
  setStatus: SetStatus,
): Promise<string> {
  const rows: JsonValue[][] = [];
  let table: ReturnType<typeof growingTable> | undefined;
  let columns: readonly string[] | undefined;
  let end: { readonly rowsAffected: number } | undefined;
  for await (const batch of streamLines<RowsLine>(
    databasePath('rows'),
    { sql: text, changes },
    execution.controller!.signal,
  )) {
    const arrived = batch.filter(line => Array.isArray(line)).slice(0, MAX_ROWS - rows.length);
    for (const line of batch) {
      if ('columns' in line) ({ columns } = line);
      else if ('rowsAffected' in line) end = line;
    }
    rows.push(...arrived);
    if (columns === undefined || isPlan) continue;
    if (table === undefined) result.append((table = growingTable(columns, arrived[0])).element);
    table.add(arrived);
    if (rows.length === MAX_ROWS && end === undefined) {
      // Abort the remaining rows. This is safe for a write, which commits before its first row is sent.
      execution.controller!.abort();
      execution.outcome = { columns, rows };
      return `The first ${number(MAX_ROWS)} rows`;
    }
    setStatus(`${counted(rows.length, 'row')} …`);
  }
  if (isPlan) return showPlan(rows);
  if (columns === undefined) return `${counted(end!.rowsAffected, 'row')} changed`;
  execution.outcome = { columns, rows };
  return counted(rows.length, 'row');
}

async function runHistorical(
  text: string,
  isPlan: boolean,
  execution: Execution,
  setStatus: SetStatus,
): Promise<string> {
  const { columns, rows, isCut } = await requestHistory<FirstRows>(
    database,
    { at: restorePoint!.at, sql: text },
    setStatus,
    execution.controller!.signal,
  );
  if (isPlan) return showPlan(rows);
  const table = growingTable(columns, rows[0]);
  result.append(table.element);
  table.add(rows);
  execution.outcome = { columns, rows };
  return `${isCut ? 'The first ' : ''}${counted(rows.length, 'row')}`;
}

function showPlan(rows: FirstRows['rows']): string {
  result.append(planTree(rows as unknown as PlanRow[]));
  return 'Query plan generated';
}

function errorText({ code, message }: Failure, isChange: boolean): string {
  const isRefused = !isChange && code === 'SQLITE_PERM' && !message.includes('right to read');
  return isRefused
    ? 'This statement would modify the database. Select "Allow changes" to run it.'
    : `${capitalize(message)}.`;
}
