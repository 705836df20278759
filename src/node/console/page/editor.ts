/** The SQL editor. The build bundles this module with CodeMirror, and the page loads it on demand. */

import {
  acceptCompletion,
  autocompletion,
  closeBrackets,
  closeBracketsKeymap,
  closeCompletion,
  ifNotIn,
  insertBracket,
  type Completion,
  type CompletionSource,
} from '@codemirror/autocomplete';
import { defaultKeymap, history, historyKeymap } from '@codemirror/commands';
import { sql, SQLDialect, SQLite } from '@codemirror/lang-sql';
import { bracketMatching, HighlightStyle, syntaxHighlighting } from '@codemirror/language';
import { Compartment, type Extension } from '@codemirror/state';
import { EditorView, keymap, lineNumbers, placeholder } from '@codemirror/view';
import { tags } from '@lezer/highlight';
import { quoteName } from '../../../base/sql/quote.ts';
import type { Schema } from './schema.ts';

const splitWords = (text: string): string[] => text.trim().split(/\s+/);

/** SQLite's keywords. CodeMirror's own list also includes all of standard SQL and the commands of the sqlite3 shell. */
const KEYWORDS = new Set(
  splitWords(`abort action add after all alter always analyze and as asc autoincrement before begin between by cascade case
  cast check collate column commit conflict constraint create cross current current_date current_time current_timestamp
  default deferrable deferred delete desc distinct do drop each else end escape except exclude exclusive exists explain
  fail filter first following for foreign from full generated glob group groups having if ignore immediate in index
  indexed initially inner insert instead intersect into is isnull join key last left like limit match materialized
  natural no not nothing notnull nulls of offset on or order others outer over partition plan pragma preceding primary
  query raise range recursive references regexp reindex release rename replace restrict returning right rollback row rows
  savepoint select set strict table temp temporary then ties to transaction trigger unbounded union unique update using
  vacuum values view virtual when where window with without`),
);
const FUNCTIONS =
  splitWords(`abs avg coalesce concat count date datetime dense_rank format group_concat hex ifnull iif instr
  json json_array json_each json_extract json_group_array json_group_object json_object json_set julianday lag lead length
  lower ltrim max min nullif printf quote random randomblob rank round row_number rtrim strftime substr sum time total
  trim typeof unixepoch upper zeroblob`);

const DIALECT = SQLDialect.define({
  ...SQLite.spec,
  keywords: [...KEYWORDS].join(' '),
  builtin: FUNCTIONS.join(' '),
  types: 'any blob int integer numeric real text',
  identifierQuotes: '"`[',
  caseInsensitiveIdentifiers: true,
});

const COLORS = HighlightStyle.define([
  { tag: tags.keyword, color: 'var(--accent)' },
  { tag: [tags.typeName, tags.standard(tags.name)], color: 'var(--fourth)' },
  { tag: tags.string, color: 'var(--good)' },
  { tag: tags.special(tags.string), color: 'var(--third)' },
  { tag: [tags.number, tags.bool, tags.null], color: 'var(--second)' },
  { tag: tags.comment, color: 'var(--quiet)', fontStyle: 'italic' },
]);

const THEME = EditorView.theme({
  '&': { maxHeight: '45vh', fontSize: '0.925rem' },
  '&.cm-focused': { outline: 'none' },
  '.cm-scroller': { overflow: 'auto', fontFamily: 'var(--mono)', lineHeight: '1.55' },
  '.cm-content': { minHeight: '9rem', padding: '0.6rem 0', caretColor: 'var(--text)' },
  '.cm-gutters': { border: 'none', background: 'none', color: 'var(--quiet)' },
  '.cm-lineNumbers .cm-gutterElement': { minWidth: '2.25rem', paddingRight: '0.5rem' },
  '.cm-placeholder': { color: 'var(--quiet)' },
  '.cm-tooltip': {
    overflow: 'hidden',
    border: '1px solid var(--line)',
    borderRadius: '8px',
    background: 'var(--surface)',
    boxShadow: '0 6px 24px rgb(10 15 30 / 18%)',
  },
  '.cm-tooltip.cm-tooltip-autocomplete > ul': { maxHeight: 'none', fontFamily: 'var(--mono)' },
  '.cm-tooltip.cm-tooltip-autocomplete > ul > li': { display: 'flex', padding: '0.25rem 0.7rem' },
  '.cm-tooltip-autocomplete ul li[aria-selected]': { background: 'var(--accent-soft)', color: 'var(--text)' },
  '.cm-completionMatchedText': { color: 'var(--accent)', fontWeight: '700', textDecoration: 'none' },
  '.cm-completionDetail': { marginLeft: 'auto', paddingLeft: '1.5rem', color: 'var(--quiet)', fontStyle: 'normal' },
});

function completion(label: string, detail: string, boost: number): Completion {
  const isPlain = /^[a-z_]\w*$/i.test(label) && !KEYWORDS.has(label.toLowerCase());
  return { label, detail, boost, ...(!isPlain && { apply: quoteName(label) }) };
}

/** Returns the CodeMirror extensions for SQL, with completion for the tables and views in `schema`. */
function language(schema: Schema): Extension {
  const tables = [...schema].map(([name, { type, columns }]) => ({
    self: completion(name, type, 1),
    children: columns.map(({ column, declared }) => completion(column, declared.toLowerCase(), 2)),
  }));
  // CodeMirror completes a column only after its table and a dot. This adds the columns of all tables in the statement.
  const bareColumns: CompletionSource = context => {
    const word = context.matchBefore(/\.?\w*/)!;
    if (word.text.startsWith('.') || (word.text === '' && !context.explicit)) return null;
    const text = context.state.doc.toString().toLowerCase();
    const names = new Set(text.match(/\w+/g));
    const isNamed = (name: string): boolean => (/^\w+$/.test(name) ? names.has(name) : text.includes(name));
    const options = tables.flatMap(({ self, children }) => (isNamed(self.label.toLowerCase()) ? children : []));
    return { from: word.from, options, validFor: /^\w*$/ };
  };
  const namespace = Object.fromEntries(tables.map(table => [table.self.label.replaceAll('.', '\\.'), table]));
  return [
    sql({ dialect: DIALECT, schema: namespace, upperCaseKeywords: true }),
    DIALECT.language.data.of({
      autocomplete: ifNotIn(['String', 'QuotedIdentifier', 'LineComment', 'BlockComment'], bareColumns),
    }),
  ];
}

/** Handles typing over a selection. The browser's default adds an inline style, which the content security policy forbids. */
function typeOverSelection({ inputType, data }: InputEvent, view: EditorView): boolean {
  const { state } = view;
  if (inputType !== 'insertText' || data === null || state.selection.main.empty) return false;
  view.dispatch(insertBracket(state, data) ?? state.update(state.replaceSelection(data), { userEvent: 'input.type' }));
  return true;
}

interface EditorCallbacks {
  readonly changed: (text: string) => void;
  readonly run: () => void;
  /** Called with 1 for the previous statement in the history, or -1 for the next. */
  readonly recall: (step: number) => void;
}

export interface Editor {
  setText(text: string): void;
  setSchema(schema: Schema): void;
}

export function createEditor(host: HTMLElement, { changed, run, recall }: EditorCallbacks): Editor {
  // Use a shadow root, where CodeMirror uses a constructed style sheet. In a document it would add a style element, which
  // the content security policy forbids.
  const root = host.attachShadow({ mode: 'open', delegatesFocus: true });
  const completions = new Compartment();
  const command = (action: () => void) => (target: EditorView) => {
    closeCompletion(target);
    action();
    return true;
  };
  const view = new EditorView({
    root,
    parent: root,
    extensions: [
      // Tab accepts a completion if the list is open. Otherwise it moves the focus as usual.
      keymap.of([
        { key: 'Ctrl-Enter', run: command(run) },
        { key: 'Meta-Enter', run: command(run) },
        { key: 'Mod-ArrowUp', run: command(() => recall(1)) },
        { key: 'Mod-ArrowDown', run: command(() => recall(-1)) },
        { key: 'Tab', run: acceptCompletion },
        ...closeBracketsKeymap,
        ...defaultKeymap,
        ...historyKeymap,
      ]),
      completions.of(language(new Map())),
      autocompletion({ icons: false, maxRenderedOptions: 8 }),
      syntaxHighlighting(COLORS),
      [THEME, history(), lineNumbers(), bracketMatching(), closeBrackets(), placeholder('SELECT …')],
      EditorView.lineWrapping,
      EditorView.domEventHandlers({ beforeinput: typeOverSelection }),
      EditorView.contentAttributes.of({ 'aria-label': 'SQL statement' }),
      EditorView.updateListener.of(({ docChanged, state }) => docChanged && changed(state.doc.toString())),
    ],
  });
  // Remove `tabindex`, or the scroller would receive the delegated focus instead of the text.
  view.scrollDOM.removeAttribute('tabindex');
  let currentSchema: Schema | undefined;
  return {
    setText(text) {
      const insert = view.state.toText(text);
      view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert }, selection: { anchor: insert.length } });
    },
    setSchema(schema) {
      if (schema !== currentSchema)
        view.dispatch({ effects: completions.reconfigure(language((currentSchema = schema))) });
    },
  };
}
