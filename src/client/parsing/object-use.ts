/** Finds the schema objects that a statement creates, drops or refers to. Only names that could resolve to a temporary object matter. */

import { splitStatements, statementWords, type Word } from '../../base/sql/words.ts';

/** A schema object. All names in this file are case-folded. */
export interface ObjectName {
  /** `table`, `view`, `index` or `trigger`. */
  readonly type: string;
  readonly name: string;
  /** The table of a trigger or an index. */
  readonly table?: string | undefined;
}

export interface ObjectUse {
  /** The temporary object that the statement creates. */
  readonly created: ObjectName | undefined;
  /** The target of DROP. `start` and `end` enclose its name in the SQL, including IF EXISTS and the schema. */
  readonly dropped: (ObjectName & { readonly start: number; readonly end: number }) | undefined;
  /** The new name in ALTER TABLE ... RENAME TO. */
  readonly renamedTo: string | undefined;
  /** The table and view names that could resolve to a temporary object: unqualified names, and those in `temp`. */
  readonly tables: readonly string[];
  /** The table that INSERT, UPDATE or DELETE changes, in any schema. */
  readonly writtenTable: string | undefined;
  /** The last token. In SAVEPOINT, RELEASE and ROLLBACK TO, this is the savepoint name. */
  readonly lastToken: string;
}

const OBJECT_TYPES: ReadonlySet<string> = new Set(['table', 'view', 'index', 'trigger']);
/** After one of these keywords, a comma no longer separates tables. */
const FROM_CLAUSE_TERMINATORS: ReadonlySet<string> = new Set(
  'select values set where group order limit returning ;'.split(' '),
);

export function objectUses(sql: string): ObjectUse[] {
  return Array.from(splitStatements(sql), ({ text, start }) => analyzeStatement(statementWords(text), start));
}

/** Parses `name` or `schema.name` at `position`. `last` is the index of the last word that it used. */
function qualifiedNameAt(
  words: readonly Word[],
  position: number,
): { schema: string | undefined; name: string; last: number } {
  const isQualified = words[position + 1]?.keyword === '.';
  const last = Math.min(isQualified ? position + 2 : position, words.length - 1);
  return { schema: isQualified ? words[position]!.name : undefined, name: words[last]!.name, last };
}

/** Returns the objects that one statement uses. `offset` is the position of the statement in the SQL. */
function analyzeStatement(words: readonly Word[], offset: number): ObjectUse {
  const keyword = (position: number): string => words[position]?.keyword ?? '';
  const verb = keyword(0);
  const positions = tablePositions(words);
  const write = words.findIndex(word => ['into', 'update', 'delete'].includes(word.keyword));
  const target = write === -1 ? undefined : positions.find(position => position > write);
  let created: ObjectUse['created'];
  let dropped: ObjectUse['dropped'];
  let renamedTo: string | undefined;
  const typeAt = OBJECT_TYPES.has(keyword(1)) ? 1 : 2;
  const type = keyword(typeAt);
  if (['create', 'drop', 'alter'].includes(verb) && OBJECT_TYPES.has(type) && words.length > typeAt + 1) {
    const condition = keyword(typeAt + 1) === 'if' ? (verb === 'create' ? 3 : 2) : 0;
    const position = typeAt + 1 + condition;
    const { schema, name, last } = qualifiedNameAt(words, position);
    if (verb === 'create') {
      const on = type === 'trigger' || type === 'index' ? words.findIndex(word => word.keyword === 'on') : -1;
      if (on !== -1) positions.push(on + 1);
      const table = on === -1 ? undefined : qualifiedNameAt(words, on + 1).name;
      if (schema === 'temp' || keyword(1) === 'temp' || keyword(1) === 'temporary') created = { type, name, table };
    } else if ((schema ?? 'temp') === 'temp') {
      if (type !== 'trigger') positions.unshift(position);
      if (verb === 'drop')
        dropped = { type, name, start: offset + words[typeAt + 1]!.start, end: offset + words[last]!.end };
      else if (keyword(last + 1) === 'rename' && keyword(last + 2) === 'to') renamedTo = words[last + 3]?.name;
    }
  }
  const tables = positions
    .map(position => qualifiedNameAt(words, position))
    .filter(({ schema = 'temp' }) => schema === 'temp');
  const writtenTable = target === undefined ? undefined : qualifiedNameAt(words, target).name;
  return {
    created,
    dropped,
    renamedTo,
    tables: tables.map(({ name }) => name),
    writtenTable,
    lastToken: words.at(-1)!.name,
  };
}

/** Returns the positions of the table names in a SELECT, INSERT, UPDATE or DELETE. */
function tablePositions(words: readonly Word[]): number[] {
  const positions: number[] = [];
  /** For each level of parentheses, whether it is inside a FROM clause. */
  const inFrom = [false];
  let isTableNext = false;
  for (const [i, { keyword }] of words.entries()) {
    const isTable: boolean = isTableNext;
    isTableNext = false;
    if (keyword === '(') {
      isTableNext = isTable && words[i - 1]!.keyword !== 'in';
      inFrom.push(isTableNext);
    } else if (keyword === ')') inFrom.pop();
    else if (keyword === ',') isTableNext = inFrom.at(-1) === true;
    else if (FROM_CLAUSE_TERMINATORS.has(keyword)) inFrom.splice(-1, 1, false);
    else if (keyword === 'from' && words[i - 1]?.keyword !== 'distinct') {
      inFrom.splice(-1, 1, true);
      isTableNext = true;
    } else if (['join', 'into', 'update', 'in'].includes(keyword)) isTableNext = true;
    // Skip the conflict clause in `UPDATE OR REPLACE t`.
    else if (isTable && (keyword === 'or' || words[i - 1]!.keyword === 'or')) isTableNext = true;
    else if (isTable) positions.push(i);
  }
  return positions;
}
