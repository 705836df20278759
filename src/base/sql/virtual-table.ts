/** Parses CREATE VIRTUAL TABLE statements and classifies tables, because no pragma reports a table's module and arguments. */

import { foldCase } from './quote.ts';
import { isKeyword, nameOf, parseWordTrees, sourceOf, splitAtCommas, type WordList } from './word-tree.ts';
import { firstWords } from './words.ts';

/** The modules whose tables can be copied row by row. */
export const COPYABLE_MODULES: Readonly<Record<string, true>> = { fts5: true, rtree: true, rtree_i32: true };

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

/** Returns the case-folded module and its arguments, or undefined if the statement does not create a virtual table. */
function parseVirtualTable(sql: string): { readonly module: string; readonly list: WordList } | undefined {
  if (firstWords(sql, 2)[1]?.keyword !== 'virtual') return undefined;
  const terms = parseWordTrees(sql);
  const [module, group] = terms.slice(terms.findIndex(term => isKeyword(term, 'using')) + 1);
  const list = Array.isArray(group) ? splitAtCommas(group).filter(item => item.length > 0) : [];
  return { module: foldCase(nameOf(module)), list };
}

/** Returns the module's case-folded name, or undefined if the statement does not create a virtual table. */
export const moduleOf = (sql: string): string | undefined => parseVirtualTable(sql)?.module;

/** Returns the arguments of an FTS5 table, or none for other modules. */
export function fts5Arguments(sql: string): Fts5Argument[] {
  const table = parseVirtualTable(sql);
  if (table?.module !== 'fts5') return [];
  return table.list.map(item => ({
    text: sourceOf(sql, item),
    option: isKeyword(item[1], '=')
      ? FTS5_OPTIONS.find(option => option.startsWith(foldCase(nameOf(item[0]))))
      : undefined,
    value: foldCase(nameOf(item[2])),
  }));
}

/** Returns the case-folded value of an FTS5 option, or undefined if it is not set. */
export const fts5OptionOf = (sql: string, name: Fts5Option): string | undefined =>
  fts5Arguments(sql).findLast(({ option }) => option === name)?.value;

/**
 * Returns the case-folded names of the shadow tables that a virtual table creates. `pragma_table_list` is not used:
 * it checks only the suffix, so it would report an external content table `x_content` as a shadow table of `x`.
 */
export function shadowTables(name: string, sql: string): string[] {
  return shadowSuffixes(sql).map(suffix => `${foldCase(name)}_${suffix}`);
}

/** FTS3, FTS4 and geopoly are not built in, but C dqlite can create their tables. */
function shadowSuffixes(sql: string): string[] {
  const table = parseVirtualTable(sql);
  switch (table?.module) {
    case 'fts5':
      return fts5Suffixes(sql, table.list);
    case 'fts4':
      return fts4Suffixes(table.list);
    // FTS3 creates `_stat` only for a merge command, so a table of that name may be the application's.
    case 'fts3':
      return ['content', 'segdir', 'segments'];
    case 'rtree':
    case 'rtree_i32':
    case 'geopoly':
      return ['node', 'parent', 'rowid'];
    default:
      return [];
  }
}

function fts5Suffixes(sql: string, list: WordList): string[] {
  const suffixes = ['config', 'data', 'idx'];
  const hasUnindexed = list.some(item => foldCase(nameOf(item[1])) === 'unindexed');
  const storesUnindexed = hasUnindexed && fts5OptionOf(sql, 'contentless_unindexed') === '1';
  if (storesUnindexed || fts5OptionOf(sql, 'content') === undefined) suffixes.push('content');
  if (fts5OptionOf(sql, 'columnsize') !== '0') suffixes.push('docsize');
  return suffixes;
}

function fts4Suffixes(list: WordList): string[] {
  const suffixes = ['segdir', 'segments', 'stat'];
  const hasOption = (option: string): boolean =>
    list.some(([name, sign]) => isKeyword(name, option) && isKeyword(sign, '='));
  if (!hasOption('content')) suffixes.push('content');
  if (!hasOption('matchinfo')) suffixes.push('docsize');
  return suffixes;
}

/** A shadow table holds the data of a virtual table. The names of internal tables begin with `sqlite_`. */
export type TableKind = 'ordinary' | 'virtual' | 'shadow' | 'internal';

export interface TableDefinition {
  readonly name: string;
  readonly sql: string;
}

/** Returns a function that classifies a table by its name. `schema` must include the virtual tables. */
export function tableClassifier(schema: readonly TableDefinition[]): (name: string) => TableKind {
  const kinds = new Map<string, TableKind>();
  for (const { name, sql } of schema) {
    if (moduleOf(sql) === undefined) continue;
    kinds.set(foldCase(name), 'virtual');
    for (const shadow of shadowTables(name, sql)) kinds.set(shadow, 'shadow');
  }
  return name => kinds.get(foldCase(name)) ?? (foldCase(name).startsWith('sqlite_') ? 'internal' : 'ordinary');
}
