/** Parses CREATE VIRTUAL TABLE statements, because no pragma reports a table's module and arguments. */

import { foldCase } from './quote.ts';
import { firstWords, statementWords, type Word } from './words.ts';

/** The modules whose tables can be copied row by row, each with the suffixes of its shadow tables. */
export const COPYABLE_MODULES: Readonly<Record<string, readonly string[]>> = {
  fts5: ['config', 'content', 'data', 'docsize', 'idx'],
  rtree: ['node', 'parent', 'rowid'],
  rtree_i32: ['node', 'parent', 'rowid'],
};

/** The modules that store nothing, because they compute their rows from other tables. */
export const COMPUTED_MODULES: readonly string[] = ['fts5vocab', 'dbstat'];

/** FTS5 accepts any prefix of an option's name, and takes the first match in this order. */
const FTS5_OPTIONS = [
  'prefix',
  'tokenize',
  'content',
  'contentless_delete',
  'contentless_unindexed',
  'content_rowid',
  'columnsize',
  'locale',
  'detail',
  'tokendata',
] as const;

type Fts5Option = (typeof FTS5_OPTIONS)[number];

interface Fts5Argument {
  readonly text: string;
  /** The name of the option, or undefined if the argument declares a column. */
  readonly option: Fts5Option | undefined;
  /** The option's value, unquoted and case-folded. */
  readonly value: string;
}

/** Returns the words after USING, or none if the statement does not create a virtual table. */
function wordsAfterUsing(sql: string): Word[] {
  if (firstWords(sql, 2)[1]?.keyword !== 'virtual') return [];
  const words = statementWords(sql);
  return words.slice(words.findIndex(({ keyword }) => keyword === 'using') + 1);
}

/** Returns the module's case-folded name, or undefined if the statement does not create a virtual table. */
export const moduleOf = (sql: string): string | undefined => wordsAfterUsing(sql)[0]?.name;

/** Returns the arguments of an FTS5 table, or none for other modules. Valid arguments contain no unquoted parentheses. */
export function fts5Arguments(sql: string): Fts5Argument[] {
  const [module, , ...rest] = wordsAfterUsing(sql);
  if (module?.name !== 'fts5') return [];
  const groups: Word[][] = [[]];
  for (const word of rest.slice(0, -1)) {
    if (word.keyword === ',') groups.push([]);
    else groups.at(-1)!.push(word);
  }
  return groups
    .filter(words => words.length > 0)
    .map(words => ({
      text: sql.slice(words[0]!.start, words.at(-1)!.end),
      option: words[1]?.keyword === '=' ? FTS5_OPTIONS.find(option => option.startsWith(words[0]!.name)) : undefined,
      value: words[2]?.name ?? '',
    }));
}

/** Returns the case-folded value of an FTS5 option, or undefined if it is not set. */
export const fts5OptionOf = (sql: string, name: Fts5Option): string | undefined =>
  fts5Arguments(sql).findLast(({ option }) => option === name)?.value;

/**
 * Returns the case-folded names of the shadow tables that a copyable virtual table creates. `pragma_table_list` is not used:
 * it checks only the suffix, so it would report an external content table `x_content` as a shadow table of `x`.
 */
export function shadowTables(name: string, sql: string): string[] {
  const module = moduleOf(sql) ?? '';
  if (!Object.hasOwn(COPYABLE_MODULES, module)) return [];
  const isCreated = (suffix: string): boolean => {
    if (suffix === 'docsize') return fts5OptionOf(sql, 'columnsize') !== '0';
    if (suffix !== 'content') return true;
    return fts5OptionOf(sql, 'content') === undefined || fts5OptionOf(sql, 'contentless_unindexed') === '1';
  };
  return COPYABLE_MODULES[module]!.filter(isCreated).map(suffix => `${foldCase(name)}_${suffix}`);
}
