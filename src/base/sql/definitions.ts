/** Parses CREATE statements for information that SQLite's pragmas do not report. */

import { unquote } from './quote.ts';
import { wordsOf, type Word } from './words.ts';

/** Compares two definitions, ignoring spacing and the quotes around names, which ALTER TABLE ... RENAME adds. */
export function isSameSql(a: string, b: string): boolean {
  if (a === b) return true;
  const normal = (sql: string): string =>
    JSON.stringify(wordsOf(sql).map(({ text }) => (text.startsWith("'") ? text : unquote(text))));
  return normal(a) === normal(b);
}

/** Returns the names of the tables and views that a statement may read. The result can also include column names. */
export function namesRead(words: readonly Word[]): string[] {
  const from = words.findIndex(({ keyword }) => keyword === 'from');
  if (from === -1) return [];
  const isTablePosition = (position: number): boolean => {
    const { keyword } = words[position - 1]!;
    return keyword === '.' ? words[position - 2]!.name === 'main' : ['from', 'join', ',', '('].includes(keyword);
  };
  return words.filter((_word, position) => position > from && isTablePosition(position)).map(({ name }) => name);
}

export interface TriggerBody {
  readonly isBefore: boolean;
  readonly event: 'insert' | 'update' | 'delete';
  /** The columns of UPDATE OF. */
  readonly columns: readonly string[];
  /** The WHEN clause, including the keyword. Empty if there is none. */
  readonly condition: readonly Word[];
  /** `target` is the table that the statement writes to. */
  readonly statements: readonly { readonly target: string | undefined; readonly words: readonly Word[] }[];
}

/** `sql` comes from sqlite_schema, so it is valid and begins with CREATE TRIGGER and the name. */
export function parseTrigger(sql: string): TriggerBody {
  const words = wordsOf(sql);
  const find = (from: number, ...keywords: string[]): number =>
    words.findIndex(({ keyword }, i) => i >= from && keywords.includes(keyword) && words[i - 1]!.text !== '.');
  const event = find(3, 'insert', 'update', 'delete');
  const on = find(event, 'on');
  const begin = find(on + 2, 'begin');
  const when = find(on + 2, 'when');
  const statements: Word[][] = [[]];
  for (const word of words.slice(begin + 1, -2)) {
    if (word.keyword === ';') statements.push([]);
    else statements.at(-1)!.push(word);
  }
  return {
    isBefore: words[event - 1]!.keyword !== 'after',
    event: words[event]!.keyword as TriggerBody['event'],
    columns: words.slice(event + 2, on).flatMap(({ name, keyword }) => (keyword === ',' ? [] : [name])),
    condition: when !== -1 && when < begin ? words.slice(when, begin) : [],
    statements: statements.map(statement => ({ target: writtenTableOf(statement), words: statement })),
  };
}

function writtenTableOf(words: readonly Word[]): string | undefined {
  const verb = words[0]?.keyword ?? '';
  if (!['insert', 'replace', 'update', 'delete'].includes(verb)) return undefined;
  const position = (words[1]?.keyword === 'or' ? 3 : 1) + (verb === 'update' ? 0 : 1);
  return words[words[position + 1]?.keyword === '.' ? position + 2 : position]?.name;
}
