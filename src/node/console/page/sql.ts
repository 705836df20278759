/** Runs SQL on current data or at a restore point. Read-only unless the user allows changes. */

import { may } from './access.ts';
import {
  chooseDatabase,
  currentSchema,
  database,
  databasePicker,
  openDatabase,
  requireDatabase,
  schemaPlaceholder,
} from './database.ts';
import { confirm } from './dialog.ts';
import { h, smallButton, type Child } from './dom.ts';
import { Execution, type SqlRequest } from './execution.ts';
import { linkTo, type LinkValues } from './link.ts';
import { restorePointField, type ChosenPoint } from './moments.ts';
import { fetchJson } from './node.ts';
import { progressBar } from './progress.ts';
import { schemaTree } from './schema.ts';
import { unfilteredVerb } from './unfiltered.ts';
import { capitalize } from './words.ts';
import type { Editor, createEditor as CreateEditor } from './editor.ts';
import type { ListedDatabase } from './responses.ts';
import type { Page, Section } from './section.ts';

export const sql: Section<readonly ListedDatabase[]> = { name: 'SQL', load, view, open, link };

const HISTORY_KEY = 'dqlite-node-sql';
const MAX_HISTORY = 50;
/** A longer statement is omitted from the history, which must fit into the browser's storage. */
const MAX_HISTORY_LENGTH = 40_000;
/** A statement longer than this is omitted from the URL. */
const MAX_LINK_LENGTH = 20_000;

let createEditor: typeof CreateEditor;
let editor: Editor | undefined;
let draft = '';
/** The statement in the URL: the latest one that was run or opened. */
let linkedSql = '';
/** The database for which the user has allowed changes. */
let writableDatabase: string | undefined;
/** The restore point that statements run against, or undefined for current data. */
let restorePoint: ChosenPoint | undefined;
let lastRun: Execution | undefined;
/** Whether the user has asked for the result of a statement that is no longer in the editor. */
let isRevealed = false;
/** These elements survive redraws of the rest of the page. */
const editorHost = h('div.editor', { id: 'sql' });
const resultHost = h('div');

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
  [linkedSql, restorePoint, writableDatabase] = [values.get('sql')!, undefined, undefined];
  setText(linkedSql);
}

function link(): LinkValues {
  const isLinked = restorePoint === undefined && linkedSql.length <= MAX_LINK_LENGTH;
  return { database, sql: isLinked ? linkedSql : undefined };
}

/** Opens the SQL page with a prefilled statement. Called by other pages. */
export function openInEditor(name: string, text: string, at: ChosenPoint | undefined): void {
  chooseDatabase(name);
  restorePoint = at;
  setText(text);
  location.hash = '#sql';
}

/** Whether the statement, database or restore point has changed since the latest run. */
function isStale(): boolean {
  const last = lastRun?.request;
  return (
    last !== undefined &&
    (last.text !== draft.trim() || last.database !== database || last.restorePoint !== restorePoint)
  );
}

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
  if (writableDatabase !== database || !may('write', database)) writableDatabase = undefined;
  if (editor === undefined) startEditor(page);
  const schema = currentSchema(page);
  if (schema !== undefined) editor!.setSchema(schema);
  const openSql = (text: string, shouldRun: boolean): void => {
    setText(text);
    if (shouldRun) submit(page);
  };
  const isHidden = isStale() && !isRevealed;
  const tree = schema === undefined ? schemaPlaceholder() : schemaTree(schema, openSql);
  return [
    h('h1.hidden', {}, 'SQL'),
    h(
      'div.desk',
      {},
      h('section.schema', { 'aria-label': 'Tables' }, databasePicker(databases, page), tree),
      h(
        'section.query',
        { 'aria-label': 'SQL' },
        form(page),
        h('div.previous', { hidden: !isStale() || isHidden }, isStale() && previousStatement(lastRun!.request)),
        h('div', { id: 'result', 'data-own': true, hidden: isHidden }, !resultHost.isConnected && resultHost),
      ),
    ),
  ];
}

const previousStatement = ({ text, database: name, restorePoint: at }: SqlRequest): Child => [
  h('p.quiet', {}, `Result of the previous statement in ${name}${at === undefined ? '' : `, as it was ${at.when}`}:`),
  h('pre', { tabindex: '0' }, text),
];

function form(page: Page): HTMLElement {
  const isRunning = lastRun?.isRunning ?? false;
  const onsubmit = (event: Event): void => {
    event.preventDefault();
    submit(page);
  };
  const chooseRestorePoint = (chosen: ChosenPoint | undefined): void => {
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
      'Ctrl+Enter runs the text as one transaction. Ctrl+Space completes names. Ctrl+↑ recalls earlier statements.',
    ),
    h(
      'div.actions',
      {},
      // Run keeps its place while a statement runs, so that a second click cannot hit another button.
      h('button', { id: 'run', 'aria-disabled': isRunning && 'true' }, 'Run'),
      h(
        'button.plain',
        { type: 'button', 'aria-disabled': isRunning && 'true', onclick: () => run('plan', page) },
        'Plan',
      ),
      restorePointField(
        { id: 'moment', label: 'As of', chosen: restorePoint, hasPresent: true, choose: chooseRestorePoint },
        page,
      ),
      restorePoint === undefined && may('write', database) && changesSwitch(page),
    ),
    h(
      'p.quiet.summary',
      { role: 'status' },
      h('span', {}, statusText()),
      lastRun !== undefined && resultButton(lastRun, page),
      restorePoint !== undefined &&
        may('owner', database) &&
        h('a', { href: linkTo('backup', { database, at: restorePoint.at }) }, 'Restore rows'),
    ),
    isRunning && lastRun!.work !== undefined && progressBar(lastRun!.work),
  );
}

function changesSwitch(page: Page): HTMLElement {
  const onchange = ({ target }: { readonly target: HTMLInputElement }): void => {
    writableDatabase = target.checked ? database : undefined;
    page.redraw();
  };
  const input = h('input', { id: 'changes', type: 'checkbox', checked: isWritable(), onchange });
  return h('label.switch', {}, input, 'Allow changes');
}

function statusText(): string {
  if (isStale() && lastRun!.isRunning) return 'The previous statement is still running …';
  if (isStale() && lastRun!.isWrite) return `Previous statement: ${lastRun!.problem ?? lastRun!.status}`;
  if (lastRun?.status && !isStale()) return lastRun.status;
  if (restorePoint !== undefined) return `Statements read ${database} as it was ${restorePoint.when}.`;
  if (!may('write', database)) return `Read-only mode: you have no permission to write to ${database}.`;
  return isWritable() ? 'Statements can modify the database.' : 'Read-only mode.';
}

function resultButton(execution: Execution, page: Page): Child {
  if (execution.isRunning)
    return !execution.work?.isCommitting && smallButton('Cancel', () => execution.cancel(), { id: 'cancel' });
  if (!isStale()) return execution.canExport && smallButton('Save as CSV', () => execution.saveAsCsv(), { id: 'save' });
  return smallButton(`${isRevealed ? 'Hide' : 'Show'} previous result`, () => {
    isRevealed = !isRevealed;
    page.redraw();
  });
}

// --- Statement history -----------------------------------------------------------------------------------------------

/** The position in the statement history. 1 is the most recent statement, and 0 means none was recalled. */
let historyPosition = 0;

const loadHistory = (): string[] => JSON.parse(sessionStorage.getItem(HISTORY_KEY) ?? '[]') as string[];

function addToHistory(text: string): void {
  historyPosition = 0;
  if (text.length > MAX_HISTORY_LENGTH) return;
  const texts = [text, ...loadHistory().filter(other => other !== text)];
  sessionStorage.setItem(HISTORY_KEY, JSON.stringify(texts.slice(0, MAX_HISTORY)));
}

function recallStatement(step: number): void {
  const texts = loadHistory();
  historyPosition = Math.min(Math.max(historyPosition + step, 1), texts.length);
  setText(texts[historyPosition - 1] ?? draft);
}

// --- Running ----------------------------------------------------------------------------------------------------------

const isWritable = (): boolean => writableDatabase === database && restorePoint === undefined;

function submit(page: Page): void {
  if (!isWritable()) return run('read', page);
  const verb = lastRun?.isRunning ? undefined : unfilteredVerb(draft);
  if (verb === undefined) return run('write', page);
  // The browser's Back button can change the selection while the dialog is open.
  const request = currentRequest('write');
  const action = capitalize(verb.toLowerCase());
  confirm({
    title: `${action} every row?`,
    content: [
      h('p', {}, `This ${verb} in ${database} has no WHERE clause.`),
      h('pre', { tabindex: '0' }, draft.trim()),
    ],
    action: `${action} all rows`,
    isDanger: true,
    perform: async () => {
      start(request, page);
      return undefined;
    },
  });
}

const currentRequest = (mode: SqlRequest['mode']): SqlRequest => ({ database, text: draft.trim(), restorePoint, mode });

const run = (mode: SqlRequest['mode'], page: Page): void => start(currentRequest(mode), page);

function start(request: SqlRequest, page: Page): void {
  if (lastRun?.isRunning || request.text === '') return;
  [lastRun, isRevealed, linkedSql] = [new Execution(request, page), false, request.text];
  addToHistory(request.text);
  resultHost.replaceChildren(lastRun.element);
  void lastRun.run();
}
