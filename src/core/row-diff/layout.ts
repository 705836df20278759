/** Derives from a CREATE TABLE statement how SQLite stores the table's rows. */

import { foldCase } from '../../base/sql/quote.ts';
import { affinityOf, defaultOf, type Affinity } from './defaults.ts';
import type { StoredField, KeyOrder } from './record.ts';
import { isKeyword, nameOf, splitAtCommas, parseWordTrees, type WordTree } from '../../base/sql/word-tree.ts';

export interface StoredColumn {
  readonly name: string;
  /** The declared type, without its size. */
  readonly type: string;
  readonly affinity: Affinity;
  readonly isGenerated: boolean;
  /** The index of the column's field in a record. Undefined for an alias of the rowid. */
  readonly field: number | undefined;
  /** The value in records that were written before the column was added. */
  readonly defaultValue: StoredField;
}

export interface TableLayout {
  /** In declared order. VIRTUAL generated columns are not stored, and are left out. */
  readonly columns: readonly StoredColumn[];
  /** The primary key, as indexes into `columns`. Empty if the table has none. */
  readonly key: readonly number[];
  readonly withoutRowid: boolean;
  /** The collation and direction of each key field of a WITHOUT ROWID table. */
  readonly keyOrders: readonly KeyOrder[];
}

interface ColumnDefinition {
  readonly name: string;
  readonly type: string;
  readonly hasIntegerType: boolean;
  readonly constraints: readonly WordTree[];
}

interface KeyPart extends KeyOrder {
  readonly column: ColumnDefinition;
}

/** A PRIMARY KEY or UNIQUE constraint. */
interface KeyConstraint {
  readonly isPrimary: boolean;
  readonly isIntegerKey: boolean;
  readonly parts: readonly KeyPart[];
}

const TABLE_CONSTRAINTS = ['constraint', 'primary', 'unique', 'check', 'foreign'];
const KEYWORDS_AFTER_TYPE = [
  ...TABLE_CONSTRAINTS,
  'default',
  'null',
  'not',
  'references',
  'collate',
  'as',
  'deferrable',
];

function parseColumnDefinition([name, ...terms]: readonly WordTree[]): ColumnDefinition {
  const end = terms.findIndex(
    (term, i) =>
      isKeyword(term, ...KEYWORDS_AFTER_TYPE) || (isKeyword(term, 'generated') && isKeyword(terms[i + 1], 'always')),
  );
  const typeTerms = end === -1 ? terms : terms.slice(0, end);
  const type = typeTerms.flatMap(term => (Array.isArray(term) ? [] : [nameOf(term)])).join(' ');
  const hasIntegerType = typeTerms.length === 1 && foldCase(type) === 'integer';
  return { name: nameOf(name), type, hasIntegerType, constraints: terms.slice(typeTerms.length) };
}

/** Returns the collation of the last COLLATE clause, which overrides earlier clauses. */
function collationIn(terms: readonly WordTree[]): string | undefined {
  const position = terms.findLastIndex(term => isKeyword(term, 'collate'));
  return position === -1 ? undefined : foldCase(nameOf(terms[position + 1]));
}

const flatten = (term: WordTree): WordTree[] => (Array.isArray(term) ? term.flatMap(flatten) : [term]);

function keyPart(column: ColumnDefinition, collation: string | undefined, isDescending: boolean): KeyPart {
  return { column, collation: collation ?? collationIn(column.constraints) ?? 'binary', isDescending };
}

function columnKeyConstraints(column: ColumnDefinition): KeyConstraint[] {
  return column.constraints.flatMap((term, i, terms) => {
    if (!isKeyword(term, 'primary', 'unique')) return [];
    const isPrimary = isKeyword(term, 'primary');
    const isDescending = isPrimary && isKeyword(terms[i + 2], 'desc');
    // A column declared "INTEGER PRIMARY KEY DESC" is not a rowid alias, unlike the same key in a table constraint.
    const isIntegerKey = isPrimary && column.hasIntegerType && !isDescending;
    return [{ isPrimary, isIntegerKey, parts: [keyPart(column, undefined, isDescending)] }];
  });
}

function tableKeyConstraints(terms: readonly WordTree[], columns: readonly ColumnDefinition[]): KeyConstraint[] {
  return terms.flatMap((term, i) => {
    const isPrimary = isKeyword(term, 'primary');
    const list = terms[i + (isPrimary ? 2 : 1)];
    if (!isKeyword(term, 'primary', 'unique') || !Array.isArray(list)) return [];
    const items = splitAtCommas(list).flatMap(item => {
      const words = item.flatMap(flatten).filter(word => !isKeyword(word, 'autoincrement'));
      const column = columns.find(({ name }) => foldCase(name) === foldCase(nameOf(words[0])));
      return column === undefined ? [] : [{ column, words }];
    });
    const isIntegerKey = isPrimary && items.length === 1 && items[0]!.column.hasIntegerType;
    const parts = items.map(({ column, words }) =>
      keyPart(column, isIntegerKey ? undefined : collationIn(words), isKeyword(words.slice(1).at(-1), 'desc')),
    );
    return [{ isPrimary, isIntegerKey, parts }];
  });
}

const isSamePart = (a: KeyPart, b: KeyPart | undefined): boolean =>
  a.column === b?.column && a.collation === b.collation;

/**
 * Returns the key fields of a WITHOUT ROWID table as stored. Equivalent constraints share one index, with the sort order of
 * the first one declared. An integer primary key counts as last, because SQLite creates its index last.
 */
function storedKey(primary: KeyConstraint, keys: readonly KeyConstraint[]): KeyPart[] {
  const isEquivalent = ({ parts }: KeyConstraint): boolean =>
    parts.length === primary.parts.length && parts.every((part, i) => isSamePart(part, primary.parts[i]));
  const { parts } = keys.find(key => !key.isIntegerKey && isEquivalent(key)) ?? primary;
  return parts.filter((part, i) => parts.findIndex(other => isSamePart(part, other)) === i);
}

function defaultExpression(constraints: readonly WordTree[]): readonly WordTree[] {
  // Skip the DEFAULT in a foreign key's SET DEFAULT action.
  const position = constraints.findLastIndex(
    (term, i) => isKeyword(term, 'default') && !isKeyword(constraints[i - 1], 'set'),
  );
  return position === -1 ? [] : constraints.slice(position + 1);
}

const asKeywordIndex = ({ constraints }: ColumnDefinition): number =>
  constraints.findIndex(term => isKeyword(term, 'as'));
const isStored = (column: ColumnDefinition): boolean =>
  asKeywordIndex(column) === -1 || isKeyword(column.constraints[asKeywordIndex(column) + 2], 'stored');

/** Parses a CREATE TABLE statement. `hasSortOrders` is false for schema formats below 4, which ignore DESC. */
export function layoutOf(sql: string, hasSortOrders: boolean): TableLayout {
  const terms = parseWordTrees(sql);
  const body = terms.findIndex(term => Array.isArray(term));
  const items = splitAtCommas(body === -1 ? [] : (terms[body] as WordTree[]));
  const hasOption = (option: string): boolean => terms.slice(body + 1).some(term => isKeyword(term, option));
  const withoutRowid = hasOption('without');
  const declared = items.filter(([first]) => !isKeyword(first, ...TABLE_CONSTRAINTS)).map(parseColumnDefinition);
  const keys = [
    ...declared.flatMap(columnKeyConstraints),
    ...tableKeyConstraints(items.slice(declared.length).flat(), declared),
  ];
  const primary = keys.find(key => key.isPrimary);
  const stored = declared.filter(isStored);
  const leading = withoutRowid && primary !== undefined ? storedKey(primary, keys) : [];
  const keyColumns = leading.map(part => part.column);
  const fields = [...keyColumns, ...stored.filter(column => !keyColumns.includes(column))];
  const alias = !withoutRowid && primary?.isIntegerKey === true ? primary.parts[0]!.column : undefined;
  const columns = stored.map((column): StoredColumn => {
    const { name, type, constraints } = column;
    const affinity = hasOption('strict') && foldCase(type) === 'any' ? 'blob' : affinityOf(type);
    const field = column === alias ? undefined : fields.indexOf(column);
    const defaultValue = defaultOf(defaultExpression(constraints), affinity);
    return { name, type, affinity, isGenerated: asKeywordIndex(column) !== -1, field, defaultValue };
  });
  return {
    columns,
    key: [...new Set(primary?.parts.map(part => stored.indexOf(part.column)))],
    withoutRowid,
    keyOrders: leading.map(({ collation, isDescending }) => ({
      collation,
      isDescending: isDescending && hasSortOrders,
    })),
  };
}
